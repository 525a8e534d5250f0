//! Renders the events of a watch as lines of text or JSON.

use crate::layout::Layout;
use crate::layout::Part::Line;
use crate::output::{Format, KeyFormat, json_bytes};
use flotilla_client::internal::protocol::collections::Head;
use flotilla_client::{Effect, WatchEvent};
use serde_json::{Value, json};

const NARROW: Layout = &[Line("{type}[\t{key:data}][\t{value:data}|\t{dataType} {length}]")];
/// A wide line always has all fields, and the absent ones are empty.
const WIDE: Layout = &[Line(
    "{type}\t[{key:data}]\t[{value:data}|{dataType} {length}]\t[{version}]\t[{timeMs}]\t[{deadlineMs}]",
)];

/// Returns one line for each event.
pub(super) fn render(events: &[WatchEvent], key_format: KeyFormat, format: Format) -> String {
    let layout = if format == Format::Wide { WIDE } else { NARROW };
    let line = |event| format.with_keys(key_format).render(&document(event), layout) + "\n";
    events.iter().map(line).collect()
}

/// Returns the JSON of `event`, without the fields that it lacks.
fn document(event: &WatchEvent) -> Value {
    let mut document = match event {
        WatchEvent::Listed(record) => {
            let mut fields = match record.collection {
                Some(_) => collection("collection", &record.value, record.deadline),
                None => string("exists", &record.value, record.deadline),
            };
            fields["key"] = json_bytes(&record.key);
            fields["version"] = record.version.into();
            fields
        }
        WatchEvent::Changed(change) => {
            let mut fields = match &change.effect {
                Effect::Put { value, deadline } => string("put", value, *deadline),
                Effect::Collection { head, deadline, .. } => collection("update", head, *deadline),
                Effect::Deleted => json!({ "type": "delete" }),
                Effect::Expired => json!({ "type": "expire" }),
                _ => json!({ "type": "unknown" }),
            };
            fields["key"] = json_bytes(&change.key);
            fields["version"] = change.version.into();
            fields["timeMs"] = change.time_ms.into();
            fields
        }
        WatchEvent::ListComplete => json!({ "type": "listed" }),
        _ => json!({ "type": "unknown" }),
    };
    document["apiVersion"] = "v1".into();
    document["kind"] = "WatchEvent".into();
    let fields = document.as_object_mut().expect("an event is an object");
    fields.retain(|_, value| !value.is_null());
    document
}

fn string(kind: &str, value: &[u8], deadline_ms: Option<u64>) -> Value {
    json!({ "type": kind, "value": json_bytes(value), "deadlineMs": deadline_ms })
}

fn collection(kind: &str, head: &[u8], deadline_ms: Option<u64>) -> Value {
    let (data_type, length) = Head::read(head).map(|head| (head.kind, head.length)).unzip();
    json!({ "type": kind, "dataType": data_type, "length": length, "deadlineMs": deadline_ms })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::golden;
    use bytes::Bytes;
    use flotilla_client::{KeyEvent, Record};

    #[test]
    fn events_match_the_golden_file() {
        let change = |effect| {
            WatchEvent::Changed(KeyEvent {
                key: Bytes::from_static(b"cart:\xff"),
                version: 8,
                time_ms: 1_798_000_000_000,
                effect,
            })
        };
        let events = [
            WatchEvent::Listed(Record {
                key: "cart:1".into(),
                value: "apples".into(),
                version: 7,
                deadline: None,
                collection: None,
            }),
            WatchEvent::ListComplete,
            change(Effect::Put {
                value: "a\tb\n".into(),
                deadline: Some(1_798_000_060_000),
            }),
            change(Effect::Deleted),
            change(Effect::Expired),
        ];
        let texts = [Format::Table, Format::Wide, Format::Json]
            .map(|format| render(&events, KeyFormat::Escaped, format));
        golden("kv-watch.txt", &texts.join("\n").replace('\t', "<tab>"));
    }
}
