//! The Redis protocol client of `sustained.py`: one thread, no dependencies, and only 127.0.0.1 as a target.
//!
//! Arguments have the form `NAME=VALUE`; see [`Options`]. The client prints one JSON line of progress each second
//! and a last line with the result. It exits with 1 if a value is wrong or a connection fails.

use std::collections::{HashMap, VecDeque};
use std::ffi::{c_int, c_short, c_ulong};
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The time for which the client waits for outstanding replies once the workload's time limit has expired.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause of a connection after an error reply.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// One value in this many is compared byte by byte. The length of every value is checked.
const VERIFY_EVERY: u64 = 8;
/// [`Mode::Delete`] keeps one key in this many, and deletes the others.
const KEEP_EVERY: u64 = 10;
/// YCSB's zipfian constant.
const THETA: f64 = 0.99;
const POLLIN: c_short = 1;
const POLLOUT: c_short = 4;

#[repr(C)]
struct PollFd {
    fd: c_int,
    events: c_short,
    revents: c_short,
}

unsafe extern "C" {
    fn poll(fds: *mut PollFd, count: c_ulong, milliseconds: c_int) -> c_int;
}

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    /// Writes each key once.
    Load,
    /// Deletes nine keys in ten.
    Delete,
    /// Reads and overwrites random keys until the time limit.
    Mix,
}

struct Options {
    mode: Mode,
    ports: Vec<u16>,
    keys: u64,
    value_bytes: usize,
    connections: usize,
    /// The number of requests that a connection sends before it waits for their replies.
    depth: usize,
    time_limit: Duration,
    read_percent: u64,
    zipfian: bool,
    /// Whether a pipeline is sent as one `MSET` or `DEL`. It must not contain reads.
    combine: bool,
    /// Whether reads expect the keys of [`Mode::Delete`] to be absent.
    deleted: bool,
    /// The pause between two pipelines of a connection.
    pause: Duration,
}

impl Options {
    fn parse() -> Result<Options> {
        let arguments: Vec<String> = std::env::args().skip(1).collect();
        let named: HashMap<_, _> = arguments.iter().filter_map(|word| word.split_once('=')).collect();
        let text = |name| named.get(name).ok_or(format!("the argument {name}= is missing"));
        let number = |name, default: u64| named.get(name).map_or(Ok(default), |text| text.parse());
        let ports = text("ports")?.split(',').map(str::parse);
        Ok(Options {
            mode: match *text("mode")? {
                "load" => Mode::Load,
                "delete" => Mode::Delete,
                "mix" => Mode::Mix,
                other => return Err(format!("unknown mode {other}: use load, delete or mix").into()),
            },
            ports: ports.collect::<std::result::Result<_, _>>()?,
            keys: number("keys", 1)?.max(1),
            value_bytes: number("value", 1000)?.max(16) as usize,
            connections: number("connections", 1)?.max(1) as usize,
            depth: number("depth", 1)?.max(1) as usize,
            time_limit: Duration::from_secs_f64(text("seconds")?.parse()?),
            read_percent: number("reads", 100)?,
            zipfian: number("zipfian", 0)? != 0,
            combine: number("combine", 0)? != 0,
            deleted: number("deleted", 0)? != 0,
            pause: Duration::from_millis(number("pause_ms", 0)?),
        })
    }
}

/// The SplitMix64 generator. Its first output is a bijection of the seed, so different seeds give different keys.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

/// Appends an incompressible value: `salt`, followed by bytes that depend on the key and on `salt`.
fn append_value(out: &mut Vec<u8>, key: u64, salt: u64, bytes: usize) {
    let end = out.len() + bytes;
    let mut random = Random(Random(key).next() ^ salt);
    out.extend_from_slice(&salt.to_le_bytes());
    while out.len() < end {
        out.extend_from_slice(&random.next().to_le_bytes());
    }
    out.truncate(end);
}

/// The zipfian distribution by the method of Gray and others, which YCSB uses.
struct Zipfian {
    keys: u64,
    zeta: f64,
    eta: f64,
}

impl Zipfian {
    fn new(keys: u64) -> Zipfian {
        // Sum only the first 10,000 terms of zeta and approximate the rest by an integral, so that the
        // startup time does not grow with the number of keys.
        let head = keys.min(10_000);
        let integral = |to: u64| (to as f64 + 0.5).powf(1.0 - THETA) / (1.0 - THETA);
        let sum: f64 = (1..=head).map(|rank| (rank as f64).powf(-THETA)).sum();
        let zeta = sum + integral(keys) - integral(head);
        let eta = (1.0 - (2.0 / keys as f64).powf(1.0 - THETA)) / (1.0 - (1.0 + 0.5f64.powf(THETA)) / zeta);
        Zipfian { keys, zeta, eta }
    }

    fn draw(&self, random: u64) -> u64 {
        let uniform = (random >> 11) as f64 / (1u64 << 53) as f64;
        if uniform * self.zeta < 1.0 + 0.5f64.powf(THETA) {
            return u64::from(uniform * self.zeta >= 1.0).min(self.keys - 1);
        }
        let share = (self.eta * uniform - self.eta + 1.0).powf(1.0 / (1.0 - THETA));
        ((self.keys as f64 * share) as u64).min(self.keys - 1)
    }
}

#[derive(Clone, Copy)]
struct Request {
    key: u64,
    is_read: bool,
}

enum Reply<'a> {
    Done,
    Error(&'a [u8]),
    Value(Option<&'a [u8]>),
}

/// Returns the first reply in `input` and its length, or `None` if it is incomplete.
fn parse_reply(input: &[u8]) -> Result<Option<(Reply<'_>, usize)>> {
    let Some(end) = input.windows(2).position(|pair| pair == b"\r\n") else {
        return Ok(None);
    };
    let body = end + 2;
    Ok(match &input[..end] {
        [b'+' | b':', ..] => Some((Reply::Done, body)),
        [b'-', text @ ..] => Some((Reply::Error(text), body)),
        b"$-1" => Some((Reply::Value(None), body)),
        [b'$', digits @ ..] => {
            let end = body + str::from_utf8(digits)?.parse::<usize>()?;
            (input.len() >= end + 2).then(|| (Reply::Value(Some(&input[body..end])), end + 2))
        }
        other => return Err(format!("unexpected reply {}", other.escape_ascii()).into()),
    })
}

/// The source of requests, and the statistics of their replies.
struct Workload {
    options: Options,
    random: Random,
    zipfian: Zipfian,
    value_header: String,
    /// The next key to load or delete.
    cursor: u64,
    retries: Vec<Request>,
    done: u64,
    errors: u64,
    values: u64,
    verified: u64,
    /// The number of replies for each latency in microseconds, up to one second.
    histogram: Vec<u32>,
    longest: Duration,
    /// The longest latency since the last line of progress.
    longest_in_interval: Duration,
}

impl Workload {
    fn new(options: Options) -> Workload {
        Workload {
            random: Random(Random(std::process::id().into()).next()),
            zipfian: Zipfian::new(options.keys),
            value_header: format!("${}\r\n", options.value_bytes),
            options,
            cursor: 0,
            retries: Vec::new(),
            done: 0,
            errors: 0,
            values: 0,
            verified: 0,
            histogram: vec![0; 1_000_001],
            longest: Duration::ZERO,
            longest_in_interval: Duration::ZERO,
        }
    }

    fn has_requests(&self, expired: bool) -> bool {
        !self.retries.is_empty() || (!expired && self.cursor < self.options.keys)
    }

    /// Returns the next request. After the time limit it returns only retries, so that a load leaves no gaps.
    fn next(&mut self, expired: bool) -> Option<Request> {
        if expired || !self.retries.is_empty() {
            return self.retries.pop();
        }
        if self.options.mode == Mode::Mix {
            let key = match self.options.zipfian {
                true => self.zipfian.draw(self.random.next()),
                false => self.random.next() % self.options.keys,
            };
            let is_read = self.random.next() % 100 < self.options.read_percent;
            return Some(Request { key, is_read });
        }
        self.cursor += u64::from(self.options.mode == Mode::Delete && self.cursor % KEEP_EVERY == 0);
        let key = self.cursor;
        self.cursor = (key + 1).min(self.options.keys);
        (key < self.options.keys).then_some(Request { key, is_read: false })
    }

    fn encode(&mut self, requests: &VecDeque<Request>, out: &mut Vec<u8>) -> Result<()> {
        let deletes = self.options.mode == Mode::Delete;
        match (self.options.combine, deletes) {
            (true, true) => write!(out, "*{}\r\n$3\r\nDEL\r\n", 1 + requests.len())?,
            (true, false) => write!(out, "*{}\r\n$4\r\nMSET\r\n", 1 + 2 * requests.len())?,
            (false, _) => {}
        }
        for request in requests {
            out.extend_from_slice(match (self.options.combine, request.is_read, deletes) {
                (true, ..) => b"$16\r\n",
                (_, true, _) => b"*2\r\n$3\r\nGET\r\n$16\r\n",
                (_, _, true) => b"*2\r\n$3\r\nDEL\r\n$16\r\n",
                _ => b"*3\r\n$3\r\nSET\r\n$16\r\n",
            });
            write!(out, "{:016x}\r\n", Random(request.key).next())?;
            if !request.is_read && !deletes {
                out.extend_from_slice(self.value_header.as_bytes());
                append_value(out, request.key, self.random.next(), self.options.value_bytes);
                out.extend_from_slice(b"\r\n");
            }
        }
        Ok(())
    }

    fn record(&mut self, request: Request, reply: &Reply<'_>, latency: Duration) -> Result<()> {
        self.longest = self.longest.max(latency);
        self.longest_in_interval = self.longest_in_interval.max(latency);
        match *reply {
            Reply::Error(text) => {
                if self.errors == 0 {
                    eprintln!("  first error reply: {}", text.escape_ascii());
                }
                self.errors += 1;
                if self.options.mode != Mode::Mix {
                    self.retries.push(request);
                }
                return Ok(());
            }
            Reply::Value(value) if request.is_read => self.verify(request.key, value)?,
            Reply::Done if !request.is_read => {}
            _ => return Err("the type of a reply does not match its request".into()),
        }
        self.done += 1;
        let slot = (latency.as_micros() as usize).min(self.histogram.len() - 1);
        self.histogram[slot] += 1;
        Ok(())
    }

    fn verify(&mut self, key: u64, value: Option<&[u8]>) -> Result<()> {
        let name = Random(key).next();
        let exists = !self.options.deleted || key % KEEP_EVERY == 0;
        let (found, expected) = (value.map(<[u8]>::len), exists.then_some(self.options.value_bytes));
        if found != expected {
            return Err(
                format!("key {name:016x} has a value of {found:?} bytes, expected {expected:?}").into(),
            );
        }
        let Some(value) = value else { return Ok(()) };
        self.values += 1;
        if self.values % VERIFY_EVERY == 1 {
            let mut expected = Vec::with_capacity(value.len() + 8);
            append_value(
                &mut expected,
                key,
                u64::from_le_bytes(value[..8].try_into()?),
                value.len(),
            );
            if value != expected {
                return Err(format!("key {name:016x} has a value that was never written to it").into());
            }
            self.verified += 1;
        }
        Ok(())
    }

    /// Prints a line of progress, and starts the next interval.
    fn print_progress(&mut self, elapsed: Duration) {
        let (second, done) = (elapsed.as_secs_f64(), self.done);
        let longest = std::mem::take(&mut self.longest_in_interval).as_secs_f64() * 1e3;
        println!(r#"{{"second":{second},"done":{done},"longest":{longest}}}"#);
    }

    fn percentile_ms(&self, percent: u64) -> f64 {
        let mut count = 0;
        let microseconds = self.histogram.iter().position(|&replies| {
            count += u64::from(replies);
            count * 100 >= self.done * percent
        });
        microseconds.unwrap_or(0) as f64 / 1e3
    }
}

struct Connection {
    stream: TcpStream,
    in_flight: VecDeque<Request>,
    output: Vec<u8>,
    written: usize,
    input: Vec<u8>,
    sent_at: Instant,
    resume_at: Instant,
}

impl Connection {
    fn open(port: u16) -> Result<Connection> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Connection {
            stream,
            in_flight: VecDeque::new(),
            output: Vec::new(),
            written: 0,
            input: Vec::new(),
            sent_at: Instant::now(),
            resume_at: Instant::now(),
        })
    }

    /// Starts the next pipeline if the last one is complete, and writes as much as the socket accepts.
    fn send(&mut self, workload: &mut Workload, now: Instant, expired: bool) -> Result<PollFd> {
        if self.in_flight.is_empty() && now >= self.resume_at {
            let depth = workload.options.depth;
            self.in_flight
                .extend((0..depth).map_while(|_| workload.next(expired)));
            if !self.in_flight.is_empty() {
                self.output.clear();
                workload.encode(&self.in_flight, &mut self.output)?;
                (self.written, self.sent_at) = (0, Instant::now());
            }
        }
        if self.written < self.output.len() {
            match self.stream.write(&self.output[self.written..]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => self.written += result?,
            }
        }
        let events = POLLIN
            | if self.written < self.output.len() {
                POLLOUT
            } else {
                0
            };
        Ok(PollFd {
            fd: self.stream.as_raw_fd(),
            events,
            revents: 0,
        })
    }

    fn receive(&mut self, workload: &mut Workload, buffer: &mut [u8]) -> Result<()> {
        match self.stream.read(buffer) {
            Ok(0) => return Err("the server closed a connection".into()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            result => self.input.extend_from_slice(&buffer[..result?]),
        }
        let (now, mut parsed) = (Instant::now(), 0);
        while let Some((reply, length)) = parse_reply(&self.input[parsed..])? {
            parsed += length;
            let requests = if workload.options.combine {
                self.in_flight.len()
            } else {
                1
            };
            for _ in 0..requests {
                let request = self.in_flight.pop_front().ok_or("a reply without a request")?;
                workload.record(request, &reply, now - self.sent_at)?;
            }
            let pause = if matches!(reply, Reply::Error(_)) {
                RETRY_DELAY
            } else {
                workload.options.pause
            };
            self.resume_at = self.resume_at.max(now + pause);
        }
        self.input.drain(..parsed);
        Ok(())
    }
}

/// Runs the workload, and returns a series of (seconds, completed requests) that ends with the totals.
fn drive(workload: &mut Workload) -> Result<Vec<(f64, u64)>> {
    let ports = workload
        .options
        .ports
        .iter()
        .cycle()
        .take(workload.options.connections);
    let mut connections = ports
        .map(|&port| Connection::open(port))
        .collect::<Result<Vec<_>>>()?;
    let (mut fds, mut buffer, mut series) = (Vec::new(), vec![0; 1 << 18], vec![(0.0, 0)]);
    let start = Instant::now();
    loop {
        let now = Instant::now();
        let (elapsed, limit) = (now - start, workload.options.time_limit);
        if elapsed > limit + DRAIN_TIMEOUT {
            return Err(
                format!("requests are still incomplete {DRAIN_TIMEOUT:?} after the time limit").into(),
            );
        }
        if elapsed.as_millis() / 10 >= series.len() as u128 {
            series.push((elapsed.as_secs_f64(), workload.done));
            if series[series.len() - 2].0 < elapsed.as_secs() as f64 {
                workload.print_progress(elapsed);
            }
        }
        fds.clear();
        for connection in &mut connections {
            fds.push(connection.send(workload, now, elapsed >= limit)?);
        }
        let idle = connections
            .iter()
            .filter(|connection| connection.in_flight.is_empty())
            .count();
        if idle == connections.len() && !workload.has_requests(elapsed >= limit) {
            series.push((elapsed.as_secs_f64(), workload.done));
            workload.print_progress(elapsed);
            return Ok(series);
        }
        // SAFETY: `fds` holds `fds.len()` initialized entries. If the call fails, no entry is marked as ready.
        unsafe {
            poll(
                fds.as_mut_ptr(),
                fds.len() as c_ulong,
                if idle > 0 { 1 } else { 10 },
            )
        };
        for (connection, fd) in connections.iter_mut().zip(&fds) {
            if fd.revents & !POLLOUT != 0 {
                connection.receive(workload, &mut buffer)?;
            }
        }
    }
}

fn main() -> Result<()> {
    let mut workload = Workload::new(Options::parse()?);
    let series = drive(&mut workload)?;
    let (seconds, done) = series[series.len() - 1];
    let half = series
        .iter()
        .rfind(|point| point.1 <= done / 2 && point.0 < seconds);
    let (half_seconds, half_done) = half.ok_or("no time has elapsed")?;
    let figures = [
        ("done", done as f64),
        ("seconds", seconds),
        ("rate", done as f64 / seconds),
        ("late_rate", (done - half_done) as f64 / (seconds - half_seconds)),
        ("p50", workload.percentile_ms(50)),
        ("p99", workload.percentile_ms(99)),
        ("longest", workload.longest.as_secs_f64() * 1e3),
        ("errors", workload.errors as f64),
        ("verified", workload.verified as f64),
    ];
    let fields = figures.map(|(name, value)| format!(r#""{name}":{value}"#));
    println!("{{{}}}", fields.join(","));
    Ok(())
}
