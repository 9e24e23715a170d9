//! Seeded generator of realistic service logs. Message templates follow a Zipf distribution and contain
//! counters, durations, user names and shared IDs.

use std::fmt::Write;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tricord_model::Labels;

/// A log record and the labels of its stream.
pub(crate) struct LogRecord {
    pub stream: Labels,
    pub time_ns: i64,
    pub line: String,
    pub metadata: Vec<(&'static str, String)>,
}

/// Names of the data sets that [`LogGenerator`] can generate.
pub(crate) const DATA_SETS: [&str; 7] =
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
const STATUS_CODES: [u16; 8] = [200, 200, 200, 200, 201, 304, 404, 500];

/// The type of a variable in a message template.
#[derive(Clone, Copy)]
enum VariableKind {
    Counter,
    Duration,
    User,
    Address,
    Id,
    SmallNumber,
}
const VARIABLE_KINDS: [VariableKind; 6] = [
    VariableKind::Counter,
    VariableKind::Duration,
    VariableKind::User,
    VariableKind::Address,
    VariableKind::Id,
    VariableKind::SmallNumber,
];

/// Generates log records deterministically from a seed.
pub(crate) struct LogGenerator {
    rng: StdRng,
    templates: Vec<Vec<(&'static str, Option<VariableKind>)>>,
    counter: u64,
    time_ns: i64,
    /// The trace ID that consecutive records share, and the number of records that will still use it.
    trace: (u128, u32),
}

impl LogGenerator {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let templates = (0..200).map(|_| {
            let words = rng.random_range(4..12);
            let mut message = Vec::new();
            for _ in 0..words {
                let variable =
                    rng.random_bool(0.25).then(|| VARIABLE_KINDS[rng.random_range(0..VARIABLE_KINDS.len())]);
                message.push((WORDS[rng.random_range(0..WORDS.len())], variable));
            }
            message
        });
        let templates = templates.collect();
        Self { rng, templates, counter: 48_210_000, time_ns: START_NS, trace: (0, 0) }
    }

    /// Generates about `bytes` bytes of a data set, sorted by stream and time.
    pub(crate) fn generate(&mut self, data_set: &str, bytes: usize) -> Vec<LogRecord> {
        let (mut records, mut size) = (Vec::new(), 0);
        while size < bytes {
            let count = records.len();
            self.append_records(data_set, &mut records);
            let new_records = records[count..].iter();
            size += new_records
                .map(|record| {
                    record.line.len() + record.metadata.iter().map(|pair| pair.1.len()).sum::<usize>()
                })
                .sum::<usize>();
        }
        records.sort_by(|a, b| a.stream.cmp(&b.stream).then(a.time_ns.cmp(&b.time_ns)));
        records
    }

    fn append_records(&mut self, data_set: &str, records: &mut Vec<LogRecord>) {
        if self.rng.random_range(0..20) > 0 {
            self.time_ns += self.rng.random_range(1_000..8_000_000);
        }
        if self.trace.1 == 0 {
            self.trace = (self.rng.random(), self.rng.random_range(3..20));
        }
        self.trace.1 -= 1;
        let level = pick(&mut self.rng, &LEVELS);
        let mut metadata = Vec::new();
        let line = match data_set {
            "plain" => format!("{} {} {}", self.format_time(), level.to_uppercase(), self.random_message()),
            "logfmt" => {
                let (timestamp, message) = (self.format_time(), self.random_message());
                let (user, duration_ms) = (pick(&mut self.rng, &USERS), self.random_duration_ms());
                format!(
                    "time={timestamp} level={level} msg=\"{message}\" user={user} took={duration_ms}ms trace_id={:032x}",
                    self.trace.0
                )
            }
            "JSON" => {
                let (timestamp, message, duration_ms) =
                    (self.format_time(), self.random_message(), self.random_duration_ms());
                let (method, user) = (pick(&mut self.rng, &METHODS), pick(&mut self.rng, &USERS));
                let status = pick(&mut self.rng, &STATUS_CODES);
                format!(
                    "{{\"ts\":\"{timestamp}\",\"level\":\"{level}\",\"msg\":\"{message}\",\"method\":\"{method}\",\"status\":{status},\"user\":\"{user}\",\"duration_ms\":{duration_ms}.{},\"trace_id\":\"{:032x}\"}}",
                    self.rng.random_range(100..1000),
                    self.trace.0
                )
            }
            "access" => self.access_log_line(),
            "stack traces" => return self.append_stack_trace(records),
            "ids" => {
                let (a, b): (u128, u64) = (self.rng.random(), self.rng.random());
                format!("stored {} as blk_{b} for {:08x}", format_uuid(a), self.rng.random::<u32>())
            }
            _ => {
                metadata = self.otlp_metadata(level);
                self.random_message()
            }
        };
        let stream = self.random_stream(data_set);
        records.push(LogRecord { stream, time_ns: self.time_ns, line, metadata });
    }

    fn random_stream(&mut self, data_set: &str) -> Labels {
        let count = if data_set.starts_with("OTLP") { 400 } else { 3 };
        let pod = format!("checkout-{:x}", self.rng.random_range(0..count) * 7_919 + 60_000);
        Labels::from_pairs([("service_name", "checkout"), ("cluster", "eu-1"), ("pod", &pod)])
    }

    fn otlp_metadata(&mut self, level: &'static str) -> Vec<(&'static str, String)> {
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
    fn format_time(&self) -> String {
        let ms = self.time_ns / 1_000_000;
        let (s, ms) = (ms / 1000 % 86_400, ms % 1000);
        format!("2025-11-24T{:02}:{:02}:{:02}.{ms:03}Z", s / 3600, s / 60 % 60, s % 60)
    }

    fn random_duration_ms(&mut self) -> u32 {
        let power = self.rng.random_range(1..12);
        self.rng.random_range(0..1 << power)
    }

    fn random_message(&mut self) -> String {
        // Zipf distribution: the n-th template occurs about 1/n times as often as the first.
        let rank = (200f64.powf(self.rng.random::<f64>()) - 1.0) as usize;
        let mut text = String::new();
        for (word, variable) in self.templates[rank.min(199)].clone() {
            let _ = write!(text, "{}{word}", if text.is_empty() { "" } else { " " });
            let Some(variable) = variable else { continue };
            let _ = match variable {
                VariableKind::Counter => {
                    self.counter += u64::from(self.rng.random_range(1..5u8));
                    write!(text, " {}", self.counter)
                }
                VariableKind::Duration => write!(text, " {}ms", self.random_duration_ms()),
                VariableKind::User => write!(text, " {}", pick(&mut self.rng, &USERS)),
                VariableKind::Address => write!(
                    text,
                    " 10.4.{}.{}:8080",
                    self.rng.random_range(0..4),
                    self.rng.random_range(0..250)
                ),
                VariableKind::Id => write!(text, " {}", format_uuid(self.trace.0)),
                VariableKind::SmallNumber => write!(text, " #{}", self.rng.random_range(0..9)),
            };
        }
        text
    }

    fn access_log_line(&mut self) -> String {
        let (method, status) = (pick(&mut self.rng, &METHODS), pick(&mut self.rng, &STATUS_CODES));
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

    fn append_stack_trace(&mut self, records: &mut Vec<LogRecord>) {
        let (stream, message) = (self.random_stream(""), self.random_message());
        let mut lines = vec![
            format!("{} ERROR {message}", self.format_time()),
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
            records.push(LogRecord {
                stream: stream.clone(),
                time_ns: self.time_ns,
                line,
                metadata: Vec::new(),
            });
        }
    }
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

fn format_uuid(id: u128) -> String {
    let hex = format!("{id:032x}");
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}
