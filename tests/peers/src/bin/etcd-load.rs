//! A closed-loop load generator for etcd, using its native client. Each client has one request outstanding,
//! and the clients share a few connections. The workload and the output match `flotilla bench`, so that the
//! results can be compared.

use clap::Parser;
use etcd_client::{Certificate, Client, ConnectOptions, GetOptions, Identity, TlsOptions, Txn, TxnOp};
use flotilla_peers::{cpu_time, figures};
use hdrhistogram::Histogram;
use std::error::Error;
use std::path::PathBuf;
use std::time::{Duration, Instant};

#[derive(Parser, Clone)]
struct Arguments {
    /// Comma-separated addresses of the members. Clients are spread over them.
    #[arg(long, value_delimiter = ',')]
    endpoints: Vec<String>,
    /// Folder with ca.crt, client.crt and client.key, for mutual TLS.
    #[arg(long)]
    certs: Option<PathBuf>,
    /// Number of outstanding requests.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Number of connections that the clients share.
    #[arg(long, default_value_t = 8)]
    connections: usize,
    /// Operation: `put`, or `get` (linearizable).
    #[arg(long, default_value = "put")]
    op: String,
    /// Number of keys, spread over the prefixes 00..ff.
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Size of a value in bytes.
    #[arg(long, default_value_t = 256)]
    value_size: usize,
    /// Seconds to measure.
    #[arg(long, default_value_t = 10)]
    duration: u64,
    /// Seconds to warm up before measuring.
    #[arg(long, default_value_t = 2)]
    warmup: u64,
    /// Write every key once before the warm-up.
    #[arg(long)]
    prefill: bool,
}

/// Returns the key for `number`: two hexadecimal digits from its hash, followed by the number.
fn key(number: u64) -> String {
    let mixed = number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 56;
    format!("{mixed:02x}:{number:010}")
}

/// Returns the next random number (SplitMix64).
fn draw(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let z = (*state ^ (*state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

/// Writes every key once, in transactions of 100 puts. etcd accepts at most 128 by default.
async fn prefill(mut client: Client, arguments: &Arguments) -> Result<(), etcd_client::Error> {
    let put = |number| TxnOp::put(key(number), vec![b'x'; arguments.value_size], None);
    for first in (0..arguments.keys).step_by(100) {
        let puts: Vec<_> = (first..arguments.keys.min(first + 100)).map(put).collect();
        client.txn(Txn::new().and_then(puts)).await?;
    }
    Ok(())
}

async fn one_client(
    mut client: Client,
    arguments: Arguments,
    seed: u64,
    begin: Instant,
) -> (Histogram<u64>, u64) {
    let mut histogram = Histogram::new(3).expect("3 digits");
    let measure_from = begin + Duration::from_secs(arguments.warmup);
    let end = begin + Duration::from_secs(arguments.warmup + arguments.duration);
    let mut state = seed;
    let mut errors = 0;
    let value = vec![b'x'; arguments.value_size];
    while Instant::now() < end {
        let name = key(draw(&mut state) % arguments.keys);
        let started = Instant::now();
        let outcome = match arguments.op.as_str() {
            "get" => client.get(name, Some(GetOptions::new())).await.map(|_| ()),
            _ => client.put(name, value.clone(), None).await.map(|_| ()),
        };
        let finished = Instant::now();
        if started >= measure_from && finished <= end {
            match outcome {
                Ok(()) => histogram
                    .record(u64::try_from((finished - started).as_nanos()).unwrap_or(u64::MAX))
                    .expect("in range"),
                Err(_) => errors += 1,
            }
        }
    }
    (histogram, errors)
}

/// Returns the options for mutual TLS with the given certificates, or `None` without TLS.
fn options(arguments: &Arguments) -> Result<Option<ConnectOptions>, Box<dyn Error>> {
    let Some(folder) = &arguments.certs else {
        return Ok(None);
    };
    let read = |name: &str| std::fs::read(folder.join(name));
    let tls = TlsOptions::new()
        .ca_certificate(Certificate::from_pem(read("ca.crt")?))
        .identity(Identity::from_pem(read("client.crt")?, read("client.key")?));
    Ok(Some(ConnectOptions::new().with_tls(tls)))
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Arguments::parse();
    let mut connections = Vec::new();
    for number in 0..arguments.connections {
        let endpoint = &arguments.endpoints[number % arguments.endpoints.len()];
        connections.push(Client::connect([endpoint], options(&arguments)?).await?);
    }
    if arguments.prefill {
        prefill(connections[0].clone(), &arguments).await?;
    }
    let begin = Instant::now();
    let tasks: Vec<_> = (0..arguments.clients)
        .map(|number| {
            let client = connections[number % connections.len()].clone();
            tokio::spawn(one_client(client, arguments.clone(), number as u64, begin))
        })
        .collect();
    // pace: Wait for the end of the warm-up, so that it is not included in the CPU time.
    tokio::time::sleep(Duration::from_secs(arguments.warmup)).await;
    let cpu = cpu_time();
    // pace: The CPU time is measured during this sleep.
    tokio::time::sleep(Duration::from_secs(arguments.duration)).await;
    let cpu = cpu_time() - cpu;
    let mut total = Histogram::<u64>::new(3)?;
    let mut errors = 0;
    for task in tasks {
        let (histogram, failed) = task.await?;
        total.add(histogram)?;
        errors += failed;
    }
    let mut line = figures(&total, Duration::from_secs(arguments.duration), cpu);
    line["errors"] = errors.into();
    println!("{line}");
    Ok(())
}
