//! Checks that a workload can run, so that a mistake does not waste a long load or yield wrong figures.

use crate::connect::denied;
use flotilla_bench::plan::Plan;
use flotilla_bench::target::{RequestError, SCAN_COMMAND, Target};
use flotilla_bench::workload::{put_record_key, scan_end};
use flotilla_config::exit::{Code, Failure};

/// Fails if the server cannot scan keys in order. Other errors are left to the benchmark, which counts them.
pub(super) async fn require_scans(target: &Target, plan: &Plan) -> Result<(), Failure> {
    match target
        .scan(0, plan.prefix.as_bytes(), &scan_end(&plan.prefix), 1, None)
        .await
    {
        Err(RequestError::Denied(why)) => Err(denied(why)),
        Err(RequestError::Failed(text)) if text.starts_with("ERR unknown command") => {
            let message = format!(
                "workload e needs scans in key order, but this server does not have the command {SCAN_COMMAND}"
            );
            let hint =
                "Redis and Valkey cannot scan keys in order; run the workloads a, b, c, d and f against them";
            Err(Failure::new(Code::Usage, message).hint(hint))
        }
        _ => Ok(()),
    }
}

/// Fails if the last record shows that an earlier load wrote fewer records, or values of another size.
pub(super) async fn require_records(target: &Target, plan: &Plan) -> Result<(), Failure> {
    const HINT: &str = "pass the --keys, --value-size and --prefix of the load, or leave out --skip-load";
    let mut key = Vec::new();
    put_record_key(&plan.prefix, plan.keys - 1, &mut key);
    match target.get(0, &key).await {
        Err(RequestError::Denied(why)) => Err(denied(why)),
        Ok(None) => {
            let key = String::from_utf8_lossy(&key);
            let message = format!(
                "the last of {} records is missing: there is no key {key}",
                plan.keys
            );
            Err(Failure::new(Code::NotFound, message).hint(HINT))
        }
        Ok(Some(bytes)) if bytes != plan.value_size => {
            let message = format!(
                "the loaded values have {bytes} bytes, but --value-size is {}",
                plan.value_size
            );
            Err(Failure::new(Code::Usage, message).hint(HINT))
        }
        Ok(Some(_)) | Err(_) => Ok(()),
    }
}
