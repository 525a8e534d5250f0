//! Reads the repository in `tests/released/backup-1`, which `flotilla backup follow` wrote in format 1.
//!
//! It holds a full and an incremental backup. Every later version must read them, so the files are never changed.

use flotilla_tests::cluster::run;
use serde_json::Value;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released/backup-1");

const FULL: &str = r#"{"database":0,"key":"changed","value":"before"}
{"database":0,"key":"deleted","value":"soon"}
{"database":0,"key":"empty","value":""}
{"database":0,"key":"expiring","value":"in 2100","deadline":4102444800014}
{"database":0,"keyBase64":"////AA==","valueBase64":"gAD/"}
{"database":3,"keyBase64":"AP8=","value":"binary key","deadline":4102444800013}
{"database":3,"key":"changed","value":"not in this database"}
"#;

const INCREMENTAL: &str = r#"{"database":0,"key":"changed","value":"after","deadline":4102444800003}
{"database":0,"key":"empty","value":""}
{"database":0,"key":"expiring","value":"in 2100","deadline":4102444800014}
{"database":0,"keyBase64":"////AA==","valueBase64":"gAD/"}
{"database":3,"keyBase64":"AP8=","value":"no deadline"}
{"database":3,"key":"added","value":"grüße"}
{"database":3,"key":"changed","value":"not in this database"}
"#;

#[test]
fn the_backups_of_format_1_are_sound_and_hold_the_same_keys() {
    let verdicts: Value =
        serde_json::from_str(&run(&["backup", "verify", REPOSITORY, "-o", "json"])).unwrap();
    let verdicts = verdicts["items"].as_array().unwrap();
    assert_eq!(verdicts.len(), 2);
    for (verdict, expected) in verdicts.iter().zip([FULL, INCREMENTAL]) {
        let id = verdict["id"].as_str().unwrap();
        assert_eq!(
            run(&["export", "--from", REPOSITORY, "--id", id]),
            expected,
            "{id}"
        );
    }
}
