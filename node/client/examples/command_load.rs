//! Repeats an operation of Redis commands through the native client, and prints the number of operations.
//!
//! ```text
//! command_load CERTIFICATES PORT CLIENTS KEYS SECONDS WORD... [; WORD...]...
//! ```
//!
//! `tests/peers/breadth.py` runs it against a node on 127.0.0.1. The clients share one connection, and each sends one
//! command at a time. In a word, twelve `#` become a random number below `KEYS`, which is the same throughout an
//! operation, and twelve `%` become a new random number each time. An operation that begins with `MULTI` is a transaction.

use flotilla_client::{Client, ClientOptions, Tls};
use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::time::{Duration, Instant};

const SAME_NUMBER: &str = "############";
const NEW_NUMBER: &str = "%%%%%%%%%%%%";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [folder, port, clients, keys, seconds, words @ ..] = &arguments[..] else {
        return Err("usage: command_load CERTIFICATES PORT CLIENTS KEYS SECONDS WORD...".into());
    };
    let file = |name| Path::new(folder).join(name);
    let tls = Tls::from_files(&file("ca.crt"), &file("client.crt"), &file("client.key"))?;
    let client = Client::connect(ClientOptions::new([format!("127.0.0.1:{port}")], tls)).await?;
    let keys = keys.parse()?;
    let end = Instant::now() + Duration::try_from_secs_f64(seconds.parse()?)?;
    let loads = (0..clients.parse()?).map(|_: u32| repeat(&client, words, keys, end));
    let operations = futures_util::future::try_join_all(loads).await?;
    println!("{}", operations.iter().sum::<u64>());
    Ok(())
}

/// Repeats the operation until `end`, and returns how often it has succeeded. An overloaded node may refuse some.
async fn repeat(
    client: &Client,
    words: &[String],
    keys: u64,
    end: Instant,
) -> Result<u64, flotilla_client::Error> {
    let mut operations = 0;
    while Instant::now() < end {
        match operate(client, &with_numbers(words, keys)).await {
            Ok(()) => operations += 1,
            Err(flotilla_client::Error::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(operations)
}

async fn operate(client: &Client, words: &[String]) -> Result<(), flotilla_client::Error> {
    let commands: Vec<_> = words.split(|word| word == ";").collect();
    if let [[first], queued @ .., _] = &commands[..]
        && first == "MULTI"
    {
        return client.exec(queued).await.map(drop);
    }
    for command in commands {
        client.command(command).await?;
    }
    Ok(())
}

/// Returns `words` with random numbers below `keys` in place of their placeholders.
fn with_numbers(words: &[String], keys: u64) -> Vec<String> {
    let draw = || format!("{:012}", RandomState::new().hash_one(()) % keys);
    let same = draw();
    let fill = |word: &String| {
        let mut word = word.replace(SAME_NUMBER, &same);
        while word.contains(NEW_NUMBER) {
            word = word.replacen(NEW_NUMBER, &draw(), 1);
        }
        word
    };
    words.iter().map(fill).collect()
}
