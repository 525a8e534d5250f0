//! Finds the fields of an encoded command that this program has ignored, if `exact_decoder.rs` has given up.
//!
//! Serde skips an unknown field in silence. A deserializer cannot observe that inside a tagged enum or a
//! flattened struct, which serde buffers first. So the decoded command is encoded again, and a field that is
//! then missing is a suspect. It may still be known, under an alias or as a default that is no longer encoded.
//! It is unknown if the command also decodes with a value in that field that no type accepts.

use rmp::Marker;
use rmp::decode::{read_array_len, read_map_len, read_str_from_slice};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

/// A MessagePack extension of an unassigned type.
const INVALID_VALUE: &[u8] = &[0xd4, 0x7f, 0];
/// The number of suspects that are tested, each of which decodes the whole command again. Only the keys of a
/// map that decoding changes can exceed it.
const SUSPECTS_MAX: usize = 64;

/// An entry of a map whose key is a string.
struct Field<'a> {
    name: &'a str,
    /// A hash of the keys and positions that lead to the field.
    path: u64,
    /// The rest of the encoding from the field's value on, and after that value.
    rest: [&'a [u8]; 2],
}

/// Returns the name of a field of `encoded` that was ignored when `command` was decoded from it.
pub(super) fn unknown_field<'a, T: Serialize + DeserializeOwned>(
    encoded: &'a [u8],
    command: &T,
) -> Option<&'a str> {
    // A command of the same version of the program needs no search. The sum of its bytes does not depend on the
    // order of the entries of a `HashMap`.
    let tally = |bytes: &[u8]| (bytes.len(), bytes.iter().copied().map(u64::from).sum::<u64>());
    let mut again = Vec::with_capacity(encoded.len());
    rmp_serde::encode::write_named(&mut again, command).ok()?;
    // The fields of a compact command have no names, so the search would take the keys of its maps for them. The decoder
    // itself rejects a surplus value there.
    let is_compact = || rmp_serde::to_vec(command).is_ok_and(|compact| tally(&compact) == tally(encoded));
    if tally(&again) == tally(encoded) || is_compact() {
        return None;
    }

    let mut kept = BTreeSet::new();
    visit_fields(&mut &again[..], 0, &mut |field| _ = kept.insert(field.path))?;
    let mut names = BTreeSet::new();
    let mut suspects = Vec::new();
    visit_fields(&mut &encoded[..], 0, &mut |field| {
        if !kept.contains(&field.path) && suspects.len() < SUSPECTS_MAX && names.insert(field.name) {
            suspects.push(field);
        }
    })?;
    let is_ignored = |Field {
                          rest: [from, after], ..
                      }: &Field<'_>| {
        let before = &encoded[..encoded.len() - from.len()];
        rmp_serde::from_slice::<T>(&[before, INVALID_VALUE, after].concat()).is_ok()
    };
    suspects.into_iter().find(is_ignored).map(|field| field.name)
}

/// Consumes the value at the start of `input`, and visits the fields in it. Returns `None` if it is malformed.
/// The decoder has accepted the value, which limits the depth of the recursion.
fn visit_fields<'a>(input: &mut &'a [u8], path: u64, visit: &mut impl FnMut(Field<'a>)) -> Option<()> {
    match Marker::from_u8(*input.first()?) {
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            for _ in 0..read_map_len(input).ok()? {
                let key = skip_value(input)?;
                let path = below(path, key);
                let from = *input;
                visit_fields(input, path, visit)?;
                if let Ok((name, _)) = read_str_from_slice(key) {
                    visit(Field {
                        name,
                        path,
                        rest: [from, input],
                    });
                }
            }
        }
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            for position in 0..read_array_len(input).ok()? {
                visit_fields(input, below(path, position), visit)?;
            }
        }
        _ => _ = skip_value(input)?,
    }
    Some(())
}

/// Consumes the value at the start of `input`, and returns its encoding.
fn skip_value<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let whole = *input;
    IgnoredAny::deserialize(&mut rmp_serde::Deserializer::new(&mut *input)).ok()?;
    Some(&whole[..whole.len() - input.len()])
}

fn below(path: u64, step: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((path, step))
}

#[cfg(test)]
mod tests {
    use crate::node::codec::{decode_command, encode};
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};
    use serde_json::{Value, json};
    use std::collections::BTreeMap;

    #[derive(Serialize, Deserialize)]
    struct Deposit {
        #[serde(alias = "sum")]
        amount: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        #[serde(default)]
        flags: u8,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Deposit(Deposit),
        Withdraw { amount: u64, fee: u64 },
    }

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    struct Flattened {
        #[serde(flatten)]
        deposit: Deposit,
        #[serde(skip_deserializing)]
        cached: u8,
    }

    #[test]
    fn a_compact_command_may_contain_a_tagged_struct() {
        #[derive(Serialize, Deserialize)]
        #[serde(tag = "type")]
        struct Tagged {
            #[serde(flatten)]
            rest: BTreeMap<String, Value>,
        }
        #[derive(Serialize, Deserialize)]
        struct Command {
            inner: Tagged,
        }
        let rest = [("amount".to_owned(), json!(1))].into();
        let encoded = rmp_serde::to_vec(&Command {
            inner: Tagged { rest },
        })
        .unwrap();
        assert_eq!(
            decode_command::<Command>(&encoded).unwrap().inner.rest["amount"],
            1
        );
    }

    /// Returns whether decoding `command` as a `T` fails because of the field `fee`.
    fn has_unknown_fee<T: Serialize + DeserializeOwned>(command: &impl Serialize) -> bool {
        let error = decode_command::<T>(&encode(command).unwrap()).err();
        error
            .inspect(|error| assert!(error.to_string().contains("unknown field `fee`"), "{error}"))
            .is_some()
    }

    #[test]
    fn only_a_field_that_decoding_ignores_is_unknown() {
        let deposits = [
            (json!({"amount": 1, "flags": 0}), false),
            (json!({"sum": 1, "note": null}), false),
            (json!({"amount": 1, "fee": 0}), true),
            (
                json!({"sum": 1, "note": null, "flags": 1, "fee": {"fee": [1]}}),
                true,
            ),
        ];
        for (deposit, expected) in deposits {
            let with = |name: &str, value: Value| {
                let mut more = deposit.clone();
                more[name] = value;
                more
            };
            assert_eq!(has_unknown_fee::<Deposit>(&deposit), expected);
            let batch = json!([{"type": "Withdraw", "amount": 1, "fee": 2}, with("type", json!("Deposit"))]);
            assert_eq!(has_unknown_fee::<Vec<Tagged>>(&batch), expected);
            assert_eq!(has_unknown_fee::<Flattened>(&with("cached", json!(7))), expected);
            let by_pair: BTreeMap<_, _> = (0..100_u8).map(|number| ((number, 'x'), &deposit)).collect();
            assert_eq!(
                has_unknown_fee::<BTreeMap<(u8, char), Deposit>>(&by_pair),
                expected
            );
        }
    }
}
