//! Writes the answers of the data types as replies, and converts floating-point numbers as Redis does.

use super::reply::{Protocol, Reply};
use flotilla_kv::{Tree, database};

/// Writes `tree` as a reply.
pub(crate) fn write_tree(reply: &mut Reply<'_>, tree: &Tree) {
    let is_resp3 = reply.protocol == Protocol::Three;
    match tree {
        Tree::Done => reply.ok(),
        Tree::Nil => reply.null(),
        Tree::NilArray => reply.null_array(),
        Tree::Integer(number) => reply.integer(*number),
        Tree::Double(number) => reply.double(&double_text(*number)),
        Tree::Bulk(bytes) => reply.bulk(bytes),
        Tree::Key(stored) => reply.bulk(database::split(stored).1),
        Tree::Error(text) => reply.error(text),
        Tree::Array(items) | Tree::Set(items) => {
            match tree {
                Tree::Set(_) => reply.set(items.len()),
                _ => reply.array(items.len()),
            }
            items.iter().for_each(|item| write_tree(reply, item));
        }
        Tree::Pairs(pairs) if is_resp3 => write_nested(reply, pairs),
        Tree::Table(pairs) if !is_resp3 => write_nested(reply, pairs),
        Tree::Map(pairs) | Tree::Pairs(pairs) | Tree::Table(pairs) => {
            reply.map(pairs.len());
            for (name, value) in pairs {
                write_tree(reply, name);
                write_tree(reply, value);
            }
        }
    }
}

fn write_nested(reply: &mut Reply<'_>, pairs: &[(Tree, Tree)]) {
    reply.array(pairs.len());
    for (name, value) in pairs {
        reply.array(2);
        write_tree(reply, name);
        write_tree(reply, value);
    }
}

/// Returns `number` in the format `%.17g` of C, which Redis 7.0 uses for scores.
pub(crate) fn double_text(number: f64) -> String {
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    } else if number.fract() == 0.0 && number.abs() < 1e17 {
        return format!("{number:.0}");
    }
    let scientific = format!("{number:.16e}");
    let (digits, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is an integer");
    let trimmed = |text: &str| text.trim_end_matches('0').trim_end_matches('.').to_owned();
    if (-4..17).contains(&exponent) {
        trimmed(&format!("{number:.*}", (16 - exponent) as usize))
    } else {
        format!("{}e{exponent:+03}", trimmed(digits))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_are_written_as_c_writes_them() {
        let cases = [
            (0.0, "0"),
            (-3.0, "-3"),
            (1.5, "1.5"),
            (0.1, "0.10000000000000001"),
            (0.0001, "0.0001"),
            (0.00001, "1.0000000000000001e-05"),
            (1e16, "10000000000000000"),
            (1e17, "1e+17"),
            (f64::NEG_INFINITY, "-inf"),
        ];
        for (number, text) in cases {
            assert_eq!(double_text(number), text);
        }
    }
}
