//! The type of a document, and the values and failures that several documents share.

use crate::admin::inquiry::Responses;
use flotilla_access::{HIDDEN, HiddenBorder};
use flotilla_config::exit::{Code, Failure};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The answer to a question of an operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Document {
    /// An object with the fields `apiVersion`, `kind` and `items`, which `-o json` prints.
    pub json: Value,
    /// The notes that a table needs beside it, for example because it is incomplete.
    pub remarks: Vec<String>,
    /// The failure with which a command exits after it has printed the document.
    pub failure: Option<Failure>,
}

impl Document {
    /// Creates the document that lists `items` of the given `kind`.
    pub fn new(kind: &str, items: impl IntoIterator<Item = Value>) -> Document {
        Document {
            json: json!({ "apiVersion": "v1", "kind": kind, "items": Value::from_iter(items) }),
            remarks: Vec::new(),
            failure: None,
        }
    }

    /// Returns this document with the fields of the object `fields` beside its items.
    pub fn with(mut self, fields: Value) -> Document {
        self.json = merged(self.json, fields);
        self
    }

    /// Returns this document with `failure`.
    pub fn failing(self, failure: Option<Failure>) -> Document {
        Document { failure, ..self }
    }

    /// Returns this document with a failure that names the nodes that are missing from `responses`, if any are.
    pub(super) fn requiring_all<T>(self, responses: &Responses<T>) -> Document {
        let silent = responses
            .iter()
            .filter_map(|(node, response)| Some(format!("node {node} {}", response.as_ref().err()?)));
        let silent: Vec<String> = silent.collect();
        let message = format!("not all nodes responded: {}", silent.join("; "));
        self.failing((!silent.is_empty()).then(|| Failure::new(Code::NotHealthy, message)))
    }
}

/// Returns the object `base` with the fields of the object `more`.
pub(super) fn merged(mut base: Value, more: Value) -> Value {
    if let (Some(base), Value::Object(more)) = (base.as_object_mut(), more) {
        base.extend(more);
    }
    base
}

/// Encodes bytes for JSON: `{"utf8":...}` if they are valid UTF-8, and `{"hex":...}` otherwise.
pub fn json_bytes(bytes: &[u8]) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) => json!({ "utf8": text }),
        Err(_) => json!({ "hex": hex::encode(bytes) }),
    }
}

/// Encodes a bound of a range as [`json_bytes`] does, and marks the placeholder of a hidden one.
pub fn bound_json(key: &[u8]) -> Value {
    match HiddenBorder::decode(key) {
        Some(_) => json!({ "utf8": HIDDEN, "hidden": true }),
        None => json_bytes(key),
    }
}

/// Returns the failure for a range or a node that does not exist. `kind` is `range` or `node`.
pub fn no_such(kind: &str, id: u64) -> Failure {
    Failure::new(Code::NotFound, format!("there is no {kind} {id}"))
        .hint(format!("run `flotilla {kind} ls` to list the {kind}s"))
}

/// Returns the failure for a problem of the cluster that `flotilla status` explains.
pub fn unhealthy(message: impl Into<String>) -> Failure {
    Failure::new(Code::NotHealthy, message).hint("run `flotilla status` to see what is wrong")
}
