//! Writes the answers of the data types as replies.

use super::reply::Protocol;
use super::sink::ReplySink;
use flotilla_kv::{Tree, database};

/// Writes `tree` as a reply.
pub(crate) fn write_tree(reply: &mut impl ReplySink, tree: &Tree) {
    let is_resp3 = reply.protocol() == Protocol::Three;
    match tree {
        Tree::Done => reply.ok(),
        Tree::Nil => reply.null(),
        Tree::NilArray => reply.null_array(),
        Tree::Integer(number) => reply.integer(*number),
        Tree::Unsigned(number) => reply.unsigned(*number),
        Tree::Double(number) => reply.float(*number),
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

fn write_nested(reply: &mut impl ReplySink, pairs: &[(Tree, Tree)]) {
    reply.array(pairs.len());
    for (name, value) in pairs {
        reply.array(2);
        write_tree(reply, name);
        write_tree(reply, value);
    }
}
