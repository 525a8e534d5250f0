//! Computes how Grafana displays a number in a stat panel or a table cell. Value mappings give its text, and
//! mappings or thresholds give its colour.

use super::{board, items, text};
use serde_json::Value;

/// Returns the text, if any, and the colour for a value of the query with this legend. `value` is `None` if
/// there is no data.
pub(super) fn shown(panel: &Value, legend: &str, value: Option<f64>) -> (String, String) {
    let mut field = panel["fieldConfig"]["defaults"].clone();
    let overrides = items(&panel["fieldConfig"], "overrides").iter();
    let own = overrides.filter(|it| it["matcher"]["options"] == legend);
    for property in own.flat_map(|it| items(it, "properties")) {
        field[text(property, "id")] = property["value"].clone();
    }
    let mapped = items(&field, "mappings").iter().find_map(|mapping| {
        let options = &mapping["options"];
        match (text(options, "match"), value) {
            ("null", None) => options.get("result"),
            ("nan", Some(value)) if value.is_nan() => options.get("result"),
            (_, value) => options.get(value?.to_string()),
        }
    });
    if let Some(mapped) = mapped {
        return (text(mapped, "text").to_owned(), text(mapped, "color").to_owned());
    }
    let is_reached = |step: &&Value| step["value"].as_f64() <= value;
    let step = items(&field["thresholds"], "steps").iter().rfind(is_reached);
    (
        String::new(),
        text(step.expect("a lowest step"), "color").to_owned(),
    )
}

#[test]
fn no_data_is_green_unless_a_mapping_overrides_it() {
    let mut nodes_down = board("overview")["panels"][1].clone();
    let colours = |panel: &Value| [None, Some(0.0), Some(1.0)].map(|value| shown(panel, "", value).1);
    assert_eq!(colours(&nodes_down), ["purple", "green", "red"]);
    nodes_down["fieldConfig"]["defaults"]["mappings"] = Value::Null;
    assert_eq!(colours(&nodes_down), ["green", "green", "red"]);
}
