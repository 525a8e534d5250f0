//! Tests the values that serde cannot read back in their compact form, and commands from a newer program.

use super::*;
use crate::node::codec::decode_command;
use crate::node::{Codec, decode, encode};
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::net::{IpAddr, SocketAddr};

/// A machine that keeps a list of values, and counts its commands of type `C`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Keeper<T, C = ()> {
    values: Vec<T>,
    count: u64,
    #[serde(skip)]
    command: PhantomData<C>,
}

fn keeper<T, C>(values: Vec<T>) -> Keeper<T, C> {
    Keeper {
        values,
        count: 0,
        command: PhantomData,
    }
}

impl<T, C> Machine for Keeper<T, C>
where
    T: Serialize + DeserializeOwned + Send + 'static,
    C: Serialize + DeserializeOwned + Send + 'static,
{
    type Command = C;
    type Answer = u64;
    type Query = ();
    type Found = ();

    fn apply(&mut self, _: C, _: &mut Context<'_>) -> u64 {
        self.count += 1;
        self.count
    }

    fn query(&self, (): (), _: &Context<'_>) {}
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Address { ip: IpAddr },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    addresses: BTreeMap<String, SocketAddr>,
}

/// Saves a machine with `value`, checks that it loads again, and returns whether 0.1.4 saved it the same way.
fn is_saved_as_before<T>(value: T) -> bool
where
    T: std::fmt::Debug + PartialEq + Serialize + DeserializeOwned + Send + 'static,
{
    let machine: Keeper<T> = keeper(vec![value]);
    let saved = machine.save().unwrap();
    let mut loaded = keeper(Vec::new());
    loaded.load(&saved).unwrap();
    assert_eq!(loaded, machine);
    assert_eq!(decode(&saved), Ok(loaded));
    saved == encode(&machine).unwrap()
}

#[test]
fn a_state_is_saved_in_readable_forms_only_if_it_needs_them() {
    let address: SocketAddr = "192.0.2.1:80".parse().unwrap();
    assert!(is_saved_as_before(7));
    assert!(is_saved_as_before(address));
    assert!(!is_saved_as_before(Tagged::Address { ip: address.ip() }));
    let addresses = [("home".to_owned(), address)].into();
    assert!(!is_saved_as_before(Flattened { addresses }));
}

#[derive(Serialize, Deserialize)]
enum OldCommand {
    Deposit { amount: u64 },
}

#[derive(Serialize, Deserialize)]
enum NewCommand {
    Deposit {
        amount: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        fee: Option<u64>,
    },
}

fn start<C>(id: u64, network: &MemNetwork) -> Node<Keeper<(), C>>
where
    C: Serialize + DeserializeOwned + Send + 'static,
{
    let builder = Builder::new(NodeId(id), MemDisk::default(), network.clone(), |_| {
        keeper(Vec::new())
    });
    builder.stop_on_fatal_error().start().unwrap()
}

#[test]
fn an_old_node_never_applies_a_command_without_its_new_field() {
    deterministic(1, async {
        let network = MemNetwork::new();
        let new = [1, 2].map(|id| start::<NewCommand>(id, &network));
        let old = start::<OldCommand>(3, &network);
        let raft = new[0].raft(GROUP);
        let deposit = |fee| raft.write(NewCommand::Deposit { amount: 100, fee });
        raft.found(ids([1, 2, 3])).await.unwrap();

        raft.transfer_leadership(NodeId(3)).await.unwrap();
        assert_eq!(deposit(None).await, Ok(1));
        assert_error(deposit(Some(10)).await, "unknown field `fee`");

        raft.transfer_leadership(NodeId(1)).await.unwrap();
        assert_eq!(deposit(Some(10)).await, Ok(2));
        let stopped = tokio::time::timeout(WAIT_TIMEOUT, old.stopped()).await;
        assert!(stopped.unwrap().to_string().contains("unknown field `fee`"));
    });
}

#[test]
fn a_compact_command_is_shorter_and_rejects_an_appended_field() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Old {
        number: u8,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct New {
        number: u8,
        #[serde(default)]
        appended: u8,
    }
    let old = Codec::Compact.encode_bytes(&[], &Old { number: 7 }).unwrap();
    assert_eq!(old, [0x91, 7][..]);
    let new = New {
        number: 7,
        appended: 0,
    };
    assert_eq!(decode_command(&old).as_ref(), Ok(&new));
    assert_eq!(decode_command(&encode(&new).unwrap()).as_ref(), Ok(&new));
    let longer = Codec::Compact.encode_bytes(&[], &new).unwrap();
    assert!(decode_command::<Old>(&longer).is_err());
    assert_error(decode_command::<Old>(&encode(&new).unwrap()), "unknown field");
}

#[test]
fn a_compact_command_may_skip_only_its_last_fields() {
    #[derive(Serialize)]
    struct Sparse {
        #[serde(skip_serializing_if = "Option::is_none")]
        first: Option<u8>,
        #[serde(skip_serializing_if = "Option::is_none")]
        second: Option<u8>,
    }
    let encode = |codec: Codec, first, second| {
        codec.encode_bytes(&[], &[Sparse { first, second }, Sparse { first, second }])
    };
    assert!(encode(Codec::Compact, Some(1), None).is_ok() && encode(Codec::Named, None, Some(2)).is_ok());
    assert_error(encode(Codec::Compact, None, Some(2)), "only the last fields");
}
