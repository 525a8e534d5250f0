//! Renders a JSON document as text, according to a layout that its command declares.
//!
//! A layout consists of lines and tables, whose texts are templates:
//!
//! | Template | Result |
//! |---|---|
//! | `{load.bytes}` | The value at this path. `{}` is the current element of a list. |
//! | `{bytes:size}` | The value in one of the styles of [`Style::format`]. |
//! | `{lost?}` | Nothing, but requires a value other than `false`, 0 and an empty text or list. |
//! | `{state=live?}` | Nothing, but requires this text. |
//! | `node {leader}\|none` | The first alternative whose requirements hold, and none of whose values is null. |
//! | `role [{role}\|-]` | A template of its own between the brackets, or nothing if it does not fit. Brackets do not nest. |
//!
//! If no alternative fits, a line is left out and a cell is empty. The values are never parsed as templates.

use super::output::{self, Format, KeyFormat, escape_direction_marks};
use comfy_table::{CellAlignment, Table, presets};
use flotilla_placement::words::{counted, size};
use flotilla_range::time::{age, wall_clock};
use flotilla_server::admin::backups::interval;
use flotilla_server::admin::documents::Document;
use indicatif::HumanBytes;
use serde_json::Value;

/// The parts of a command's text, from top to bottom.
pub(crate) type Layout = &'static [Part];

/// A part of a layout. A path selects the elements of a list, or a single value unless that is null. It may end in
/// a requirement, as in `items where kind=tag`, or in `.*` for the values of a map.
pub(crate) enum Part {
    /// The line with this template.
    Line(&'static str),
    /// A layout for each element at the path.
    Each(&'static str, Layout),
    /// A table with a row for each element at the path.
    Table(&'static str, &'static [Column]),
    /// A table, or the given layout if it would have no rows.
    TableOr(&'static str, &'static [Column], Layout),
    /// Several tables under the header of the first one, or nothing if they have no rows.
    Stack(&'static [(&'static str, &'static [Column])]),
}

/// A column of a table.
#[derive(Clone, Copy)]
pub(crate) struct Column {
    header: &'static str,
    template: &'static str,
    align: CellAlignment,
    is_wide: bool,
    is_optional: bool,
}

/// Creates a left-aligned column.
pub(crate) const fn left(header: &'static str, template: &'static str) -> Column {
    Column {
        header,
        template,
        align: CellAlignment::Left,
        is_wide: false,
        is_optional: false,
    }
}

/// Creates a right-aligned column.
pub(crate) const fn right(header: &'static str, template: &'static str) -> Column {
    Column {
        align: CellAlignment::Right,
        ..left(header, template)
    }
}

impl Column {
    /// Returns this column, shown only with `-o wide`.
    pub(crate) const fn wide(self) -> Column {
        Column {
            is_wide: true,
            ..self
        }
    }

    /// Returns this column, shown only if one of its cells is not empty.
    pub(crate) const fn optional(self) -> Column {
        Column {
            is_optional: true,
            ..self
        }
    }
}

/// The choices on which the text of a document depends.
#[derive(Clone, Copy)]
pub(crate) struct Style {
    pub(crate) format: Format,
    pub(crate) keys: KeyFormat,
    /// The time from which ages count, in milliseconds since 1970. With `None`, that is the current time.
    pub(crate) now: Option<u64>,
}

impl Format {
    /// Returns the document of `kind` with these `items` as JSON, or else the text of `layout` for each item.
    pub(crate) fn render(self, kind: &str, items: impl IntoIterator<Item = Value>, layout: Layout) -> String {
        Style::from(self).render(&Document::new(kind, items).json, &[Part::Each("items", layout)])
    }

    /// Prints the document of `kind` that has only `item`, as [`Format::render`] returns it.
    pub(crate) fn print(self, kind: &str, item: Value, layout: Layout) {
        output::print(&self.render(kind, [item], layout));
    }

    /// Returns the style with this format and the given encoding of keys.
    pub(crate) fn with_keys(self, keys: KeyFormat) -> Style {
        Style {
            format: self,
            keys,
            now: None,
        }
    }
}

impl From<Format> for Style {
    fn from(format: Format) -> Style {
        format.with_keys(KeyFormat::Escaped)
    }
}

impl Style {
    /// Returns `document` as JSON or as the text of `layout`, without a final newline.
    pub(crate) fn render(self, document: &Value, layout: &[Part]) -> String {
        match self.format {
            Format::Json => document.to_string(),
            Format::Table | Format::Wide => self.lines(document, layout).join("\n"),
        }
    }

    fn lines(self, scope: &Value, layout: &[Part]) -> Vec<String> {
        let is_empty = |path| select(scope, path).next().is_none();
        let mut lines = Vec::new();
        for part in layout {
            match *part {
                Part::Line(template) => lines.extend(self.fill(scope, template)),
                Part::Each(path, layout) => {
                    lines.extend(select(scope, path).flat_map(|it| self.lines(it, layout)))
                }
                Part::TableOr(path, _, empty) if is_empty(path) => lines.extend(self.lines(scope, empty)),
                Part::Table(path, columns) | Part::TableOr(path, columns, _) => {
                    lines.push(self.table(scope, &[(path, columns)]))
                }
                Part::Stack(tables) if tables.iter().all(|(path, _)| is_empty(path)) => {}
                Part::Stack(tables) => lines.push(self.table(scope, tables)),
            }
        }
        lines
    }

    /// Returns one table with the rows at several paths, without borders, trailing spaces or a final newline.
    fn table(self, scope: &Value, tables: &[(&str, &[Column])]) -> String {
        let mut rows: Vec<Vec<String>> = Vec::new();
        for (path, columns) in tables {
            let cell = |row, column: &Column| self.fill(row, column.template).unwrap_or_default();
            rows.extend(
                select(scope, path).map(|row| columns.iter().map(|column| cell(row, column)).collect()),
            );
        }
        let mut shown = Vec::from_iter(tables[0].1.iter().enumerate());
        shown.retain(|(_, column)| !column.is_wide || self.format == Format::Wide);
        shown.retain(|(index, column)| !column.is_optional || rows.iter().any(|row| !row[*index].is_empty()));
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(shown.iter().map(|(_, column)| column.header));
        for row in &rows {
            table.add_row(shown.iter().map(|(index, _)| &row[*index]));
        }
        for (rendered, (_, column)) in table.column_iter_mut().zip(&shown) {
            rendered.set_padding((0, 2)).set_cell_alignment(column.align);
        }
        table.trim_fmt()
    }

    /// Returns the text of the first alternative of `template` that fits `scope`.
    fn fill(self, scope: &Value, template: &str) -> Option<String> {
        let mut is_in_brackets = false;
        let mut alternatives = template.split(|c| {
            is_in_brackets ^= c == '[' || c == ']';
            c == '|' && !is_in_brackets
        });
        alternatives.find_map(|mut rest| {
            let mut text = String::new();
            while let Some(at) = rest.find(['{', '[']) {
                let end = if rest[at..].starts_with('[') { ']' } else { '}' };
                let (inner, tail) = rest[at + 1..].split_once(end).expect("a template is balanced");
                text += &rest[..at];
                if end == ']' {
                    text.extend(self.fill(scope, inner));
                } else if let Some(requirement) = inner.strip_suffix('?') {
                    holds(scope, requirement).then_some(())?;
                } else {
                    let (path, style) = inner.split_once(':').unwrap_or((inner, ""));
                    text += &escape_direction_marks(&self.format(find(scope, path)?, style));
                }
                rest = tail;
            }
            Some(text + rest)
        })
    }

    /// Formats `value` in the named `style`. As a number, a list counts as its length.
    fn format(self, value: &Value, style: &str) -> String {
        let whole = value
            .as_array()
            .map_or(value.as_u64().unwrap_or_default(), |list| list.len() as u64);
        let real = value.as_f64().unwrap_or_default();
        let now = || self.now.unwrap_or_else(wall_clock);
        match style.split_once(' ').unwrap_or((style, "")) {
            ("", _) => plain(value, ","),
            ("list", _) => plain(value, ", "),
            ("clauses", _) => plain(value, "; "),
            ("count", "") => whole.to_string(),
            ("count", noun) => counted(whole as usize, noun),
            ("fixed", digits) => format!("{real:.*}", digits.parse().unwrap_or(0)),
            ("percent", digits) => format!("{:.*}%", digits.parse().unwrap_or(0), real * 100.0),
            ("access", _) if *value == true => "strict: certificates that no user names are denied".into(),
            ("access", _) => "open: certificates that no user names are admins".into(),
            ("bytes", _) => HumanBytes(whole).to_string(),
            ("size", _) => size(whole),
            ("mebibytes", _) if whole >> 30 >= 10 => format!("{}GiB", whole >> 30),
            ("mebibytes", _) => format!("{}MiB", whole >> 20),
            ("ago", _) => age(whole, now()),
            ("until", _) => age(now(), whole),
            ("seconds", _) => age(0, whole.saturating_mul(1000)),
            ("milliseconds", _) if whole < 1000 => format!("{whole}ms"),
            ("milliseconds", _) => age(0, whole),
            ("microseconds", _) => format!("{:.1}ms", real / 1000.0),
            ("interval", _) => interval(whole),
            ("latency", _) => format!("{:.1}ms", real * 1000.0),
            ("offset", _) => format!("{real:+.3}s"),
            ("skew", _) if real > 0.0 => format!("{} s ahead", (real / 1000.0).round()),
            ("skew", _) => format!("{} s behind", (-real / 1000.0).round()),
            ("bound", _) if value["utf8"] == "" => "-".to_owned(),
            ("key" | "bound", _) if value["hidden"] == true => plain(&value["utf8"], ""),
            ("key" | "bound", _) => self.keys.show_stored(&bytes(value)),
            ("data", _) if value.is_object() => self.keys.show(&bytes(value)),
            ("data", _) => plain(value, ","),
            _ => unreachable!("a template has the unknown style `{style}`"),
        }
    }
}

/// Returns the text of `value`, with `separator` between the elements of a list or a map.
fn plain(value: &Value, separator: &str) -> String {
    let texts: Vec<String> = match value {
        Value::String(text) => return text.clone(),
        Value::Bool(is_so) => return if *is_so { "yes" } else { "no" }.to_owned(),
        Value::Null | Value::Number(_) => return value.to_string(),
        Value::Array(list) => list.iter().map(|it| plain(it, separator)).collect(),
        Value::Object(map) => map
            .iter()
            .map(|(name, it)| format!("{name}={}", plain(it, separator)))
            .collect(),
    };
    texts.join(separator)
}

/// Returns the bytes that `json_bytes` has encoded as `value`.
fn bytes(value: &Value) -> Vec<u8> {
    match value["utf8"].as_str() {
        Some(text) => text.into(),
        None => hex::decode(plain(&value["hex"], "")).unwrap_or_default(),
    }
}

/// Returns the value at `path`, whose steps are separated by dots, unless it is null.
fn find<'a>(scope: &'a Value, path: &str) -> Option<&'a Value> {
    let pointer: String = path.split_terminator('.').flat_map(|step| ["/", step]).collect();
    scope.pointer(&pointer).filter(|value| !value.is_null())
}

fn select<'a>(scope: &'a Value, path: &'a str) -> impl Iterator<Item = &'a Value> {
    let (path, requirement) = path.split_once(" where ").unwrap_or((path, ""));
    let elements = match find(scope, path.trim_end_matches(".*")) {
        Some(Value::Array(list)) => list.iter().collect(),
        Some(Value::Object(map)) if path.ends_with(".*") => map.values().collect(),
        single => Vec::from_iter(single),
    };
    let elements = elements.into_iter();
    elements.filter(move |it| requirement.is_empty() || holds(it, requirement))
}

fn holds(scope: &Value, requirement: &str) -> bool {
    match requirement.split_once('=') {
        Some((path, text)) => find(scope, path).is_some_and(|value| plain(value, ",") == text),
        None => find(scope, requirement)
            .is_some_and(|value| *value != false && *value != 0 && !plain(value, "").is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use super::Part::{Each, Line};
    use super::*;
    use serde_json::json;

    fn text(layout: Layout, document: &Value) -> String {
        Style::from(Format::Table).render(document, layout)
    }

    #[test]
    fn the_first_alternative_that_fits_is_used_and_a_line_without_one_is_left_out() {
        const LAYOUT: Layout = &[Each(
            "items",
            &[Line("{state=up?}up|{lost?}lost {id}|node {leader}")],
        )];
        let items = json!({ "items": [
            { "state": "up" },
            { "lost": true, "id": 2 },
            { "lost": true, "leader": 3 },
            { "state": "down", "lost": false, "id": 4, "leader": null },
        ] });
        assert_eq!(text(LAYOUT, &items), "up\nlost 2\nnode 3");
    }

    #[test]
    fn brackets_limit_the_alternatives_and_requirements_inside_them() {
        const LAYOUT: Layout = &[Each(
            "all.*",
            &[Line("[{dry?}would add|added] {n}[, without {old}]|nothing")],
        )];
        let document = json!({ "all": { "a": { "dry": true, "n": 1 }, "b": { "n": 2, "old": 3 }, "c": {} } });
        assert_eq!(
            text(LAYOUT, &document),
            "would add 1\nadded 2, without 3\nnothing"
        );
    }

    #[test]
    fn tables_align_numbers_and_leave_no_blanks() {
        const COLUMNS: &[Column] = &[left("KEY", "{0}"), right("BYTES", "{1}"), left("END", "{2}")];
        let rows = json!([["a", 1], ["long key", 1024, "z"]]);
        assert_eq!(
            text(&[Part::Table("", COLUMNS)], &rows),
            "KEY       BYTES  END\na             1\nlong key   1024  z"
        );
    }

    #[test]
    fn a_value_is_text_even_if_it_looks_like_a_template() {
        let document = json!({ "name": "{id}|\u{202e}", "id": 1 });
        assert_eq!(text(&[Line("{name}")], &document), r"{id}|\xe2\x80\xae");
    }

    #[test]
    fn a_hidden_bound_is_not_encoded_like_a_key() {
        let document = json!({ "a": { "utf8": "(hidden)", "hidden": true }, "b": { "utf8": "k" }, "c": { "hex": "ff" } });
        let style = Format::Table.with_keys(KeyFormat::Hex);
        assert_eq!(
            style.render(&document, &[Line("{a:bound} {b:bound} {c:key}")]),
            "(hidden) 6b ff"
        );
    }
}
