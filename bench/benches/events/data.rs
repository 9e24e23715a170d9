//! Seeded generator of realistic service logs. Message templates follow a Zipf distribution and contain
//! counters, durations, user names and shared IDs.

use std::fmt::Write;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tricord_model::Labels;

/// A log record and the labels of its stream.
pub(crate) struct Record {
    pub stream: Labels,
    pub time_ns: i64,
    pub line: String,
    pub metadata: Vec<(&'static str, String)>,
}

/// Names of the data sets that [`LogGenerator`] can generate.
pub(crate) const KINDS: [&str; 7] =
    ["plain", "logfmt", "JSON", "access", "stack traces", "OTLP, 400 pods", "ids"];

const START_NS: i64 = 1_764_000_000_000_000_000;
const WORDS: [&str; 64] = [
    "connection",
    "request",
    "failed",
    "to",
    "open",
    "closed",
    "by",
    "peer",
    "for",
    "user",
    "session",
    "with",
    "cache",
    "entry",
    "expired",
    "after",
    "retry",
    "attempt",
    "of",
    "job",
    "finished",
    "in",
    "started",
    "worker",
    "queue",
    "message",
    "sent",
    "received",
    "from",
    "database",
    "query",
    "slow",
    "took",
    "timeout",
    "while",
    "waiting",
    "lock",
    "released",
    "block",
    "stored",
    "file",
    "written",
    "upload",
    "complete",
    "node",
    "joined",
    "left",
    "cluster",
    "leader",
    "elected",
    "term",
    "config",
    "reloaded",
    "invalid",
    "token",
    "payment",
    "order",
    "accepted",
    "rejected",
    "cart",
    "updated",
    "item",
    "stock",
    "low",
];
const USERS: [&str; 24] = [
    "alice", "bob", "carol", "dave", "erin", "frank", "grace", "heidi", "ivan", "judy", "karl", "laura",
    "mallory", "nina", "oscar", "peggy", "quentin", "rupert", "sybil", "trent", "ursula", "victor", "walter",
    "yvonne",
];
const LEVELS: [&str; 8] = ["info", "info", "info", "info", "info", "debug", "warn", "error"];
const METHODS: [&str; 5] = ["GET", "GET", "GET", "POST", "PUT"];
const STATUS: [u16; 8] = [200, 200, 200, 200, 201, 304, 404, 500];

/// The type of a variable in a message template.
#[derive(Clone, Copy)]
enum Slot {
    Counter,
    Duration,
    User,
    Address,
    Id,
    Small,
}
const SLOTS: [Slot; 6] = [Slot::Counter, Slot::Duration, Slot::User, Slot::Address, Slot::Id, Slot::Small];

/// Generates log records deterministically from a seed.
pub(crate) struct Logs {
    rng: StdRng,
    messages: Vec<Vec<(&'static str, Option<Slot>)>>,
    counter: u64,
    time_ns: i64,
    /// The trace ID that consecutive records share, and the number of records that will still use it.
    trace: (u128, u32),
}

impl Logs {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let messages = (0..200).map(|_| {
            let words = rng.random_range(4..12);
            let mut message = Vec::new();
            for _ in 0..words {
                let slot = rng.random_bool(0.25).then(|| SLOTS[rng.random_range(0..SLOTS.len())]);
                message.push((WORDS[rng.random_range(0..WORDS.len())], slot));
            }
            message
        });
        let messages = messages.collect();
        Self { rng, messages, counter: 48_210_000, time_ns: START_NS, trace: (0, 0) }
    }

    /// Generates about `bytes` bytes of a data set, sorted by stream and time.
    pub(crate) fn make(&mut self, kind: &str, bytes: usize) -> Vec<Record> {
        let (mut records, mut size) = (Vec::new(), 0);
        while size < bytes {
            let count = records.len();
            self.push(kind, &mut records);
            let more = records[count..].iter();
            size += more
                .map(|record| {
                    record.line.len() + record.metadata.iter().map(|pair| pair.1.len()).sum::<usize>()
                })
                .sum::<usize>();
        }
        records.sort_by(|a, b| a.stream.cmp(&b.stream).then(a.time_ns.cmp(&b.time_ns)));
        records
    }

    fn push(&mut self, kind: &str, records: &mut Vec<Record>) {
        if self.rng.random_range(0..20) > 0 {
            self.time_ns += self.rng.random_range(1_000..8_000_000);
        }
        if self.trace.1 == 0 {
            self.trace = (self.rng.random(), self.rng.random_range(3..20));
        }
        self.trace.1 -= 1;
        let level = pick(&mut self.rng, &LEVELS);
        let mut metadata = Vec::new();
        let line = match kind {
            "plain" => format!("{} {} {}", self.clock(), level.to_uppercase(), self.message()),
            "logfmt" => {
                let (clock, message) = (self.clock(), self.message());
                let (user, took) = (pick(&mut self.rng, &USERS), self.duration());
                format!(
                    "time={clock} level={level} msg=\"{message}\" user={user} took={took}ms trace_id={:032x}",
                    self.trace.0
                )
            }
            "JSON" => {
                let (clock, message, took) = (self.clock(), self.message(), self.duration());
                let (method, user) = (pick(&mut self.rng, &METHODS), pick(&mut self.rng, &USERS));
                let status = pick(&mut self.rng, &STATUS);
                format!(
                    "{{\"ts\":\"{clock}\",\"level\":\"{level}\",\"msg\":\"{message}\",\"method\":\"{method}\",\"status\":{status},\"user\":\"{user}\",\"duration_ms\":{took}.{},\"trace_id\":\"{:032x}\"}}",
                    self.rng.random_range(100..1000),
                    self.trace.0
                )
            }
            "access" => self.access(),
            "stack traces" => return self.stack(records),
            "ids" => {
                let (a, b): (u128, u64) = (self.rng.random(), self.rng.random());
                format!("stored {} as blk_{b} for {:08x}", uuid(a), self.rng.random::<u32>())
            }
            _ => {
                metadata = self.otlp(level);
                self.message()
            }
        };
        let stream = self.stream(kind);
        records.push(Record { stream, time_ns: self.time_ns, line, metadata });
    }

    fn stream(&mut self, kind: &str) -> Labels {
        let count = if kind.starts_with("OTLP") { 400 } else { 3 };
        let pod = format!("checkout-{:x}", self.rng.random_range(0..count) * 7_919 + 60_000);
        Labels::from_pairs([("service_name", "checkout"), ("cluster", "eu-1"), ("pod", &pod)])
    }

    fn otlp(&mut self, level: &'static str) -> Vec<(&'static str, String)> {
        let span: u64 = self.rng.random();
        vec![
            ("detected_level", level.to_owned()),
            ("scope_name", format!("checkout/{}", pick(&mut self.rng, &["http", "db", "queue"]))),
            ("severity_text", level.to_uppercase()),
            ("span_id", format!("{span:016x}")),
            ("thread_id", self.rng.random_range(1..40).to_string()),
            ("trace_id", format!("{:032x}", self.trace.0)),
        ]
    }

    /// Formats the current timestamp as RFC 3339.
    fn clock(&self) -> String {
        let ms = self.time_ns / 1_000_000;
        let (s, ms) = (ms / 1000 % 86_400, ms % 1000);
        format!("2025-11-24T{:02}:{:02}:{:02}.{ms:03}Z", s / 3600, s / 60 % 60, s % 60)
    }

    fn duration(&mut self) -> u32 {
        let power = self.rng.random_range(1..12);
        self.rng.random_range(0..1 << power)
    }

    fn message(&mut self) -> String {
        // Zipf distribution: the n-th template occurs about 1/n times as often as the first.
        let rank = (200f64.powf(self.rng.random::<f64>()) - 1.0) as usize;
        let mut text = String::new();
        for (word, slot) in self.messages[rank.min(199)].clone() {
            let _ = write!(text, "{}{word}", if text.is_empty() { "" } else { " " });
            let Some(slot) = slot else { continue };
            let _ = match slot {
                Slot::Counter => {
                    self.counter += u64::from(self.rng.random_range(1..5u8));
                    write!(text, " {}", self.counter)
                }
                Slot::Duration => write!(text, " {}ms", self.duration()),
                Slot::User => write!(text, " {}", pick(&mut self.rng, &USERS)),
                Slot::Address => write!(
                    text,
                    " 10.4.{}.{}:8080",
                    self.rng.random_range(0..4),
                    self.rng.random_range(0..250)
                ),
                Slot::Id => write!(text, " {}", uuid(self.trace.0)),
                Slot::Small => write!(text, " #{}", self.rng.random_range(0..9)),
            };
        }
        text
    }

    fn access(&mut self) -> String {
        let (method, status) = (pick(&mut self.rng, &METHODS), pick(&mut self.rng, &STATUS));
        let (host, path) = (self.rng.random_range(0..5_000), self.rng.random_range(0..2_000));
        format!(
            "93.184.{}.{} - - [24/Nov/2025:{}:{:02}:{:02} +0000] \"{method} /shop/items/{path}?page={} HTTP/1.1\" {status} {} \"-\" \"Mozilla/5.0 (X11; Linux x86_64) Firefox/{}.0\"",
            host / 250,
            host % 250,
            10 + self.time_ns / 3_600_000_000_000 % 10,
            self.time_ns / 60_000_000_000 % 60,
            self.time_ns / 1_000_000_000 % 60,
            path % 7,
            self.rng.random_range(200..60_000),
            120 + host % 9
        )
    }

    fn stack(&mut self, records: &mut Vec<Record>) {
        let (stream, message) = (self.stream(""), self.message());
        let mut lines = vec![
            format!("{} ERROR {message}", self.clock()),
            format!("java.lang.IllegalStateException: {message}"),
        ];
        let depth = self.rng.random_range(8..40);
        let root = self.rng.random_range(0..30usize);
        for frame in 0..depth {
            let (class, method) = (WORDS[(root * 7 + frame * 3) % 64], WORDS[(root + frame * 5) % 64]);
            lines.push(format!(
                "\tat com.example.shop.{class}.{method}({class}.java:{})",
                20 + (root * 31 + frame * 17) % 700
            ));
        }
        for line in lines {
            records.push(Record {
                stream: stream.clone(),
                time_ns: self.time_ns,
                line,
                metadata: Vec::new(),
            });
        }
    }
}

fn pick<T: Copy>(rng: &mut StdRng, of: &[T]) -> T {
    of[rng.random_range(0..of.len())]
}

fn uuid(id: u128) -> String {
    let hex = format!("{id:032x}");
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}
