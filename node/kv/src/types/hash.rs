//! Hashes, which map fields to values.
//!
//! Each field is a named member (`collection/named.rs`) that holds the field's value, unless that is long (`hash/values.rs`).

pub(crate) mod deadlines;
mod expiry;
mod order;
pub(super) mod values;

pub use expiry::{FieldAction, FieldOperation};
pub(super) use order::{put, sort_fields};

use super::member_scan::MemberScan;
use super::string::{float, number};
use crate::answer::Failure;
use crate::collection::named::Member;
use crate::collection::{Collection, Context, Effect, Operate, Outcome, Stop, operations};
use crate::encoding::Slice;
use crate::keyspace::event::Event;
use crate::keyspace::head::Kind;

use crate::tree::Tree;

use serde::{Deserialize, Serialize};

operations! {
    /// An operation on one hash. New variants must be appended, because their order defines the log's format.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum HashOperation<'a> {
        [BASE_LEVEL]
        /// Sets fields, and answers with the number of new ones.
        Set(#[serde(borrow)] Vec<(Slice<'a>, Slice<'a>)>) => Effect::Grows; event => Event::hash("hset"),
        /// Answers with the value of a field.
        Get(Slice<'a>) => Effect::Reads,
        /// Answers with all fields and their values.
        GetAll => Effect::Reads,
        /// Sets fields, and answers `Done`.
        SetMany(Vec<(Slice<'a>, Slice<'a>)>) => Effect::Grows; event => Event::hash("hset"),
        /// Sets a field to a value unless the field exists, and answers whether it did.
        SetIfAbsent(Slice<'a>, Slice<'a>) => Effect::Grows; event => Event::hash("hset"),
        /// Deletes fields, and answers with the number of those that existed.
        Delete(Vec<Slice<'a>>) => Effect::Shrinks; event => Event::hash("hdel"),
        /// Adds to the integer in a field, and answers with the sum.
        Increment(Slice<'a>, i64) => Effect::Grows; event => Event::hash("hincrby"),
        /// Adds a floating-point number, which is given as text, to a field. Answers with the sum as text.
        IncrementFloat(Slice<'a>, Slice<'a>) => Effect::Grows; event => Event::hash("hincrbyfloat"),
        /// Answers with the value of each of these fields.
        GetMany(Vec<Slice<'a>>) => Effect::Reads,
        /// Answers whether a field exists.
        Exists(Slice<'a>) => Effect::Reads,
        /// Answers with the length of a field's value.
        ValueLength(Slice<'a>) => Effect::Reads,
        /// Answers with the number of fields.
        Length => Effect::Reads,
        /// Answers with all fields.
        Fields => Effect::Reads,
        /// Answers with all values.
        Values => Effect::Reads,
        /// Answers with one random field.
        RandomField => Effect::Reads,
        /// Answers with random fields.
        RandomFields {
            /// The number of fields. If it is negative, they may repeat.
            count: i64,
            /// Whether the answer includes the values.
            with_values: bool,
        } => Effect::Reads,
        /// Answers with a cursor and a page of fields and values.
        Scan(MemberScan<'a>) => Effect::Reads,
        /// Answers with a cursor and a page of fields.
        ScanFields(MemberScan<'a>) => Effect::Reads,
        [ATOMIC_LEVEL]
    }
}

impl HashOperation<'_> {
    /// Removes the expired fields that the operation names, or that it could draw.
    fn drop_expired(&self, context: &Context<'_>, hash: &mut Collection<'_>) -> Result<(), Stop> {
        match self {
            _ if !deadlines::may_have_expired(context, hash) => Ok(()),
            Self::Set(pairs) | Self::SetMany(pairs) => {
                deadlines::drop_expired(context, hash, pairs.iter().map(|(field, _)| field.0))
            }
            Self::Delete(fields) | Self::GetMany(fields) => {
                deadlines::drop_expired(context, hash, fields.iter().map(|field| field.0))
            }
            Self::Get(field)
            | Self::SetIfAbsent(field, _)
            | Self::Increment(field, _)
            | Self::IncrementFloat(field, _)
            | Self::Exists(field)
            | Self::ValueLength(field) => deadlines::drop_expired(context, hash, [field.0]),
            Self::RandomField | Self::RandomFields { .. } => {
                let fields = deadlines::expired(context, hash)?;
                deadlines::drop_expired(context, hash, fields.iter().map(|field| &field[..]))
            }
            Self::GetAll
            | Self::Fields
            | Self::Values
            | Self::Length
            | Self::Scan(_)
            | Self::ScanFields(_) => Ok(()),
        }
    }
}

/// Opens the hash at the request's key without its expired fields. It must not be saved.
pub(super) fn open_without_expired<'c>(context: &Context<'c>) -> Result<Collection<'c>, Stop> {
    let mut hash = context.open(context.key(0)?, Kind::Hash)?;
    deadlines::require_live_field(context, &hash)?;
    HashOperation::RandomField.drop_expired(context, &mut hash)?;
    Ok(hash)
}

impl Operate for HashOperation<'_> {
    fn run(&self, context: &Context<'_>) -> Outcome {
        let mut hash = context.open(context.key(0)?, Kind::Hash)?;
        deadlines::require_live_field(context, &hash)?;
        self.drop_expired(context, &mut hash)?;
        let answer = match self {
            Self::Set(pairs) => Tree::count(put_all(&mut hash, pairs)?),
            Self::SetMany(pairs) => put_all(&mut hash, pairs).map(|_| Tree::Done)?,
            Self::SetIfAbsent(field, value) => {
                let is_absent = hash.get_named(field.0)?.is_none();
                if is_absent {
                    put(&mut hash, field.0, value.0)?;
                }
                is_absent.into()
            }
            Self::Delete(fields) => {
                let before = hash.length;
                fields
                    .iter()
                    .try_for_each(|field| deadlines::remove(&mut hash, field.0))?;
                Tree::count(before - hash.length)
            }
            Self::Increment(field, increment) => add_integer(&mut hash, field.0, *increment)?,
            Self::IncrementFloat(field, increment) => add_float(&mut hash, field.0, increment.0)?,
            Self::Get(field) => Tree::optional(values::get(&hash, field.0)?),
            Self::GetMany(fields) => {
                let values = fields
                    .iter()
                    .map(|field| values::get(&hash, field.0).map(Tree::optional));
                Tree::Array(values.collect::<Result<_, _>>()?)
            }
            Self::Exists(field) => hash.get_named(field.0)?.is_some().into(),
            Self::ValueLength(field) => Tree::count(values::length(&hash, field.0)?),
            Self::Length => Tree::count(
                hash.length
                    .saturating_sub(deadlines::expired(context, &hash)?.len() as u64),
            ),
            Self::GetAll => Tree::Map(values::pairs(&hash, all(context, &hash)?)?.collect()),
            Self::Fields => Tree::Array(names(all(context, &hash)?)),
            Self::Values => {
                let pairs = values::pairs(&hash, all(context, &hash)?)?;
                Tree::Array(pairs.map(|(_, value)| value).collect())
            }
            Self::RandomField => Tree::optional(context.sample(&hash, 1)?.pop().map(|(field, _)| field)),
            Self::RandomFields { count, with_values } => {
                let fields = context.sample(&hash, *count)?;
                if *with_values {
                    Tree::Pairs(values::pairs(&hash, fields)?.collect())
                } else {
                    Tree::Array(names(fields))
                }
            }
            Self::Scan(scan) => scan.run(&hash, |page| {
                let pairs = values::pairs(&hash, live(context, &hash, page)?)?;
                Ok(pairs.flat_map(<[Tree; 2]>::from).collect())
            })?,
            Self::ScanFields(scan) => scan.run(&hash, |page| Ok(names(live(context, &hash, page)?)))?,
        };
        deadlines::update_due(&hash);
        context.save(hash);
        Ok(answer)
    }
}

/// Sets the fields without deadlines, and returns the number of new ones.
fn put_all(hash: &mut Collection<'_>, pairs: &[(Slice<'_>, Slice<'_>)]) -> Result<u64, Failure> {
    let before = hash.length;
    for (field, value) in pairs {
        put(hash, field.0, value.0)?;
        deadlines::set(hash, field.0, None)?;
    }
    Ok(hash.length - before)
}

fn names(fields: Vec<Member>) -> Vec<Tree> {
    fields.into_iter().map(|(field, _)| field.into()).collect()
}

/// Returns the fields of `page` that have not expired, in the order of their insertion if the hash keeps that order.
fn live(context: &Context<'_>, hash: &Collection<'_>, page: Vec<Member>) -> Result<Vec<Member>, Stop> {
    let mut kept = Vec::new();
    for member in page {
        if !deadlines::has_expired(context, hash, &member.0)? {
            kept.push(member);
        }
    }
    sort_fields(hash.meta(), &mut kept);
    Ok(kept)
}

/// Returns all fields as [`live`] returns those of a page.
fn all(context: &Context<'_>, hash: &Collection<'_>) -> Result<Vec<Member>, Stop> {
    let expired = deadlines::expired(context, hash)?;
    let mut fields = hash.read_named()?;
    fields.retain(|(field, _)| !expired.contains(field));
    sort_fields(hash.meta(), &mut fields);
    Ok(fields)
}

fn add_integer(hash: &mut Collection<'_>, field: &[u8], increment: i64) -> Outcome {
    let old = hash
        .get_named(field)?
        .map_or(Some(0), |text| number::parse(&text));
    let old = old.ok_or("ERR hash value is not an integer")?;
    let sum = old.checked_add(increment).ok_or(Failure::Overflow)?;
    put(hash, field, number::Text::of(sum).as_bytes())?;
    Ok(Tree::Integer(sum))
}

fn add_float(hash: &mut Collection<'_>, field: &[u8], increment: &[u8]) -> Outcome {
    let old = hash.get_named(field)?;
    match float::add(old.as_deref().unwrap_or(b"0"), increment) {
        Ok(sum) => {
            put(hash, field, sum.as_bytes())?;
            Ok(Tree::Bulk(sum.into()))
        }
        Err(float::Error::NotFloat) => Err("ERR hash value is not a float".into()),
        Err(float::Error::NotFinite) => Err(Failure::NotFinite.into()),
    }
}
