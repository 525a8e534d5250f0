//! Measures the time from the acknowledgement of a write to the arrival of its change at a watch.
//!
//! Start `flotilla dev`, and run `cargo run --release -p flotilla-client --example watch_latency` in the same
//! directory. The optional arguments are the nodes' addresses, separated by commas, the directory of the
//! certificates, and the number of writes. The program adds a feed for the prefix `watch-latency:`, and removes the
//! feed and its key at the end.

use flotilla_client::{Client, ClientOptions, FeedOptions, Tls, WatchStart};
use std::error::Error;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const FEED: &str = "watch-latency";
const KEY: &[u8] = b"watch-latency:key";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let endpoints = arguments.next().unwrap_or("127.0.0.1:7400".to_owned());
    let folder = PathBuf::from(arguments.next().unwrap_or("flotilla-dev".to_owned()));
    let writes = arguments.next().map_or(Ok(2000), |text| text.parse())?;
    let file = |name| folder.join(name);
    let tls = Tls::from_files(&file("ca.crt"), &file("client.crt"), &file("client.key"))?;
    let writer = Client::connect(ClientOptions::new(endpoints.split(','), tls.clone())).await?;
    writer
        .add_feed(FEED, b"watch-latency:", &FeedOptions::default())
        .await?;

    // A node that does not lead the key's range forwards the watch's requests, so each node is measured.
    for endpoint in endpoints.split(',') {
        let reader = Client::connect(ClientOptions::new([endpoint], tls.clone())).await?;
        let mut delays = measure(&writer, &reader, writes).await?;
        delays.sort_unstable();
        let [p50, p99, max] = [50, 99, 100].map(|percent| {
            let delay = delays.get(delays.len().saturating_sub(1) * percent / 100);
            delay.copied().unwrap_or_default()
        });
        println!("watch through {endpoint}: p50 {p50:.2?}, p99 {p99:.2?}, max {max:.2?} ({writes} writes)");
    }
    writer.remove_feed(FEED).await?;
    writer.delete(KEY).await?;
    Ok(())
}

/// Returns the delay of each of `writes` changes. A change that arrives before its acknowledgement counts as zero.
async fn measure(writer: &Client, reader: &Client, writes: usize) -> Result<Vec<Duration>, Box<dyn Error>> {
    let mut watch = reader.watch(KEY, WatchStart::Now).await?;
    let mut delays = Vec::new();
    for _ in 0..writes {
        let write = async {
            // pace: Let the watch's next request reach the node first, as it has for a watch that is idle.
            tokio::time::sleep(Duration::from_millis(2)).await;
            writer.put(KEY, &[b'v'; 100]).await.map(|()| Instant::now())
        };
        let read = async { watch.next().await.map(|_| Instant::now()) };
        let (acknowledged, arrived) =
            tokio::try_join!(async { write.await.map_err(Box::<dyn Error>::from) }, async {
                read.await.map_err(Box::<dyn Error>::from)
            },)?;
        delays.push(arrived.saturating_duration_since(acknowledged));
    }
    Ok(delays)
}
