//! The requests that run one operation of a data type.
//!
//! A write travels as `Command::Typed` and a read as `Query::Typed`. Both name all their keys in one list, so routing,
//! locks and rights need no knowledge of the operations. `collection.rs` describes how an operation runs.

mod noted;

use super::array::ArrayOperation;
use super::bitfield::BitfieldOperation;
use super::draw::{DrawOperation, DrawPurpose};
use super::dump::DumpOperation;
use super::geo::GeoOperation;
use super::hash::{FieldOperation, HashOperation};
use super::hyperloglog::HyperLogLogOperation;
use super::list::ListOperation;
use super::reap::ReapOperation;
use super::set::SetOperation;
use super::sort::SortOperation;
use super::sorted_set::SortedSetOperation;
use super::stream::{Read, Redis7StreamOperation, StreamOperation};
use super::substring::SubstringOperation;
use super::text::TextOperation;
use crate::answer::{self, Failure};
use crate::collection::{Context, Effect, HasEffect, Operate, Outcome, Stop};
use crate::encoding::Slice;
use crate::feature_level::ATOMIC_LEVEL;
use crate::info::{Access, AnswerSize, CommandInfo, Growth, Keys};
use crate::keyspace::applier::Applier;
use crate::keyspace::budget::Budget;
use crate::keyspace::state::{Counters, ReadOnly, State};
use crate::tree::Tree;
use bytes::Bytes;
use postcard::take_from_bytes;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;

/// An operation with its keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Typed<'a> {
    /// The keys in the order of the command's arguments. The first one routes the request.
    #[serde(borrow)]
    pub keys: Vec<Slice<'a>>,
    /// The seed of the operation's random choices. The gateway draws it.
    pub seed: u16,
    /// The operation.
    pub operation: TypedOperation<'a>,
    /// Whether names of more than 256 bytes are ordered by all their bytes, instead of as they are stored
    /// (`sorted_set/runs.rs`). It needs `ATOMIC_LEVEL`, and follows the encoded request if it is set.
    #[serde(skip)]
    pub orders_whole_names: bool,
}

/// Declares [`TypedOperation`]. New data types must be appended, because their order defines the log's format.
macro_rules! data_types {
    ($($(#[$meta:meta])* $variant:ident($operation:ty),)*) => {
        /// An operation of any data type.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(bound(deserialize = "'de: 'a"))]
        pub enum TypedOperation<'a> {
            $($(#[$meta])* $variant($operation),)*
        }

        impl<'a> TypedOperation<'a> {
            /// Returns the effect of an operation, given the positions of its data type and its variant.
            fn fixed_effect(data_type: usize, variant: usize) -> Option<Effect> {
                let lookups: &[fn(usize) -> Option<Effect>] = &[$(<$operation as HasEffect>::fixed_effect),*];
                lookups.get(data_type).and_then(|lookup| lookup(variant))
            }

            pub(crate) fn inner(&self) -> &dyn Operate {
                match self {
                    $(Self::$variant(operation) => operation,)*
                }
            }
        }

        $(impl<'a> From<$operation> for TypedOperation<'a> {
            fn from(operation: $operation) -> Self {
                Self::$variant(operation)
            }
        })*
    };
}

data_types! {
    /// An operation on a hash.
    Hash(HashOperation<'a>),
    /// An operation on lists.
    List(ListOperation<'a>),
    /// An operation on sorted sets.
    SortedSet(SortedSetOperation<'a>),
    /// The sorting of a list, a set or a sorted set.
    Sort(SortOperation<'a>),
    /// An operation on sets.
    Set(SetOperation<'a>),
    /// An operation on HyperLogLogs.
    HyperLogLog(HyperLogLogOperation<'a>),
    /// An operation on the bit fields of a string.
    Bitfield(BitfieldOperation),
    /// An operation on streams in an entry of an earlier release.
    Redis7Stream(Redis7StreamOperation<'a>),
    /// The serialization or the replacement of a whole value.
    Dump(DumpOperation<'a>),
    /// An operation on the positions in a sorted set.
    Geo(GeoOperation<'a>),
    /// An operation on the deadlines of a hash's fields.
    Fields(FieldOperation<'a>),
    /// The deletion of expired fields or hidden rows.
    Reap(ReapOperation),
    /// An operation on streams.
    Stream(StreamOperation<'a>),
    /// A fair draw of random members.
    Draw(DrawOperation),
    /// A read that computes its result from whole strings.
    Text(TextOperation),
    /// An operation on a part of a string.
    Substring(SubstringOperation<'a>),
    /// An operation on an array.
    Array(ArrayOperation<'a>),
}

impl<'a> TypedOperation<'a> {
    /// Returns the fair draw that replaces the operation, or `None` if it draws nothing. Only a draw calls `seed`.
    pub fn fair_draw(&self, seed: impl FnOnce() -> u64) -> Option<DrawOperation> {
        let (purpose, count) = match *self {
            Self::Set(SetOperation::PopOne) => (DrawPurpose::Pop, None),
            Self::Set(SetOperation::Pop(count)) => (DrawPurpose::Pop, Some(count)),
            Self::Set(SetOperation::RandomMember) => (DrawPurpose::Members, None),
            Self::Set(SetOperation::RandomMembers(count)) => (DrawPurpose::Members, Some(count)),
            Self::Hash(HashOperation::RandomField) => (DrawPurpose::Fields(false), None),
            Self::Hash(HashOperation::RandomFields { count, with_values }) => {
                (DrawPurpose::Fields(with_values), Some(count))
            }
            Self::SortedSet(SortedSetOperation::Random) => (DrawPurpose::ScoredMembers(false), None),
            Self::SortedSet(SortedSetOperation::Sample(count, with_scores)) => {
                (DrawPurpose::ScoredMembers(with_scores), Some(count))
            }
            _ => return None,
        };
        Some(DrawOperation {
            purpose,
            count,
            seed: seed(),
        })
    }

    /// Returns `true` if an index of its last key would spare the operation a walk through many elements.
    pub(crate) fn uses_index(&self) -> bool {
        match self {
            Self::List(operation) => operation.uses_index(),
            Self::SortedSet(operation) => operation.uses_index(),
            _ => false,
        }
    }

    /// Returns the operation if it reads entries of streams.
    pub fn stream_read(&mut self) -> Option<&mut Read<'a>> {
        match self {
            Self::Stream(StreamOperation::Read(read) | StreamOperation::ReadClaiming(read, _)) => Some(read),
            _ => None,
        }
    }
}

impl<'a> Typed<'a> {
    /// Returns a request for an operation on one key that makes no random choice and does not order names.
    pub fn of_key(key: &'a [u8], operation: impl Into<TypedOperation<'a>>) -> Typed<'a> {
        Typed {
            keys: vec![Slice(key)],
            seed: 0,
            operation: operation.into(),
            orders_whole_names: false,
        }
    }

    /// Returns the operation's effect on the state.
    pub fn effect(&self) -> Effect {
        self.operation.inner().effect()
    }

    /// Returns the growth of the request with these encoded `fields`, unless it depends on the operation's arguments.
    pub(crate) fn peek_growth(fields: &[u8]) -> Option<Growth> {
        let (keys, mut rest) = take_from_bytes::<usize>(fields).ok()?;
        for _ in 0..keys {
            rest = take_from_bytes::<Slice<'_>>(rest).ok()?.1;
        }
        let ((_seed, data_type, variant), _) = take_from_bytes::<(u16, usize, usize)>(rest).ok()?;
        TypedOperation::fixed_effect(data_type, variant).map(Effect::growth)
    }

    /// Returns the request's keys, growth, answer size and feature level.
    pub fn info(&self) -> CommandInfo<'_, 'a> {
        let effect = self.effect();
        let access = if effect == Effect::Reads {
            Access::Read
        } else {
            Access::Update
        };
        CommandInfo {
            keys: Keys::list(&self.keys, access),
            growth: effect.growth(),
            answer: AnswerSize::Tree,
            level: self.level(),
        }
    }

    /// Returns the feature level that the request needs.
    pub(crate) fn level(&self) -> u16 {
        let operation = self.operation.inner();
        let level = operation.variant_level().max(operation.level());
        if self.orders_whole_names {
            level.max(ATOMIC_LEVEL)
        } else {
            level
        }
    }

    /// Runs the operation at the time `timestamp`, and discards its changes. Returns its encoded answer, or
    /// `None` if the group clock must advance first.
    pub(crate) fn evaluate<S: State + ?Sized>(
        &self,
        state: &S,
        budget: &Budget,
        time: (&Counters, u64),
    ) -> Option<Bytes> {
        let result = self.read(state, budget, time)?;
        Some(result.map_or_else(answer::failed, |tree| answer::tree(&tree)))
    }

    /// Runs the operation as [`Self::evaluate`] does, and returns its result without encoding it.
    #[inline]
    pub(crate) fn read<S: State + ?Sized>(
        &self,
        state: &S,
        budget: &Budget,
        time: (&Counters, u64),
    ) -> Option<Result<Tree, Failure>> {
        let state = ReadOnly(state);
        let context = Context::new(&state, budget, &self.keys, time, self.seed.into())
            .with_whole_names(self.orders_whole_names);
        result_of(self.operation.inner().run(&context))
    }

    /// Runs the operation, and installs its changes if it succeeds. Returns its encoded answer.
    pub(crate) fn apply<S: State + ?Sized>(&self, applier: &mut Applier<'_, S>) -> Result<Bytes, Failure> {
        self.write(applier).map(|tree| answer::tree(&tree))
    }

    /// Runs the operation as [`Self::apply`] does, and returns its result without encoding it.
    #[inline]
    pub(crate) fn write<S: State + ?Sized>(&self, applier: &mut Applier<'_, S>) -> Result<Tree, Failure> {
        let state = ReadOnly(&*applier.state);
        let counters = &applier.counters;
        let seed = counters.version << 16 | u64::from(self.seed);
        let noted = RefCell::default();
        let context = Context::new(
            &state,
            &applier.budget,
            &self.keys,
            (counters, counters.clock),
            seed,
        )
        .at(applier.now())
        .with_whole_names(self.orders_whole_names)
        .with_events(applier.notices.is_on.then_some(&noted));
        let outcome = self.operation.inner().run(&context);
        let saved = context.finish();
        if outcome.is_ok() {
            if applier.notices.is_on {
                noted::add(applier, self, noted.into_inner(), &saved);
            }
            saved.install(applier);
        }
        result_of(outcome).expect("no deadline lies between the clock and itself")
    }
}

/// Returns the result of an operation, or `None` if the group clock must advance first.
#[inline]
fn result_of(outcome: Outcome) -> Option<Result<Tree, Failure>> {
    match outcome {
        Ok(tree) => Some(Ok(tree)),
        Err(Stop::Error(text)) => Some(Ok(Tree::Error(text))),
        Err(Stop::Failed(failure)) => Some(Err(failure)),
        Err(Stop::AdvanceClock) => None,
    }
}
