//! Seeded generator of service log lines in JSON, logfmt, and plain text with stack traces. Each service has
//! 200 templates, and most lines come from a few of them.

use std::fmt::Write as _;

use crate::random::SeededRng;

const TEMPLATES_PER_SERVICE: usize = 200;
const STACK_TRACE_FRAMES: usize = 40;
/// On average, one in this many plain-text errors has a stack trace.
const ERRORS_PER_STACK_TRACE: usize = 4;

const SERVICES: [&str; 12] = [
    "checkout", "cart", "payment", "catalog", "search", "users", "mail", "stock", "gateway", "billing",
    "auth", "images",
];
const VERBS: [&str; 16] = [
    "accepted",
    "refused",
    "started",
    "finished",
    "retrying",
    "skipped",
    "queued",
    "dropped",
    "loaded",
    "saved",
    "cached",
    "expired",
    "sent",
    "received",
    "timeout while reading",
    "validated",
];
const NOUNS: [&str; 16] = [
    "request",
    "order",
    "session",
    "connection",
    "batch",
    "message",
    "transfer",
    "token",
    "file",
    "page",
    "job",
    "lock",
    "basket",
    "invoice",
    "record",
    "worker",
];
const PATHS: [&str; 8] =
    ["/api/orders", "/api/items", "/api/users", "/api/cart", "/login", "/search", "/api/prices", "/healthz"];
const METHODS: [&str; 4] = ["GET", "POST", "PUT", "DELETE"];

/// The type of a variable in a message template.
#[derive(Clone, Copy, Debug)]
enum VariableKind {
    Count,
    Millis,
    User,
    Uuid,
    Address,
    Bytes,
}

const MESSAGE_SUFFIXES: [(&str, VariableKind); 8] = [
    (" from ", VariableKind::Address),
    (" for user ", VariableKind::User),
    (" after ", VariableKind::Millis),
    (" with items: ", VariableKind::Count),
    (" in ", VariableKind::Millis),
    (", size ", VariableKind::Bytes),
    (", id ", VariableKind::Uuid),
    (", attempt ", VariableKind::Count),
];

#[derive(Clone, Debug)]
struct LineTemplate {
    level: &'static str,
    path: &'static str,
    prefix: String,
    suffixes: Vec<(&'static str, VariableKind)>,
}

impl LineTemplate {
    fn new(rng: &mut SeededRng) -> Self {
        let level = match rng.below(100) {
            0..70 => "info",
            70..85 => "debug",
            85..95 => "warn",
            _ => "error",
        };
        let prefix = format!("{} {}", rng.choose(&VERBS), rng.choose(&NOUNS));
        let suffixes = (0..1 + rng.below(2)).map(|_| rng.choose(&MESSAGE_SUFFIXES)).collect();
        Self { level, path: rng.choose(&PATHS), prefix, suffixes }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineFormat {
    Json,
    Logfmt,
    Plain,
}

/// A log line and the values for its structured metadata.
#[derive(Clone, Debug)]
pub(crate) struct LogLine {
    pub(crate) level: &'static str,
    pub(crate) text: String,
    pub(crate) trace_id: String,
}

/// Generates the log lines of one service.
#[derive(Clone, Debug)]
pub(crate) struct SimulatedService {
    pub(crate) name: &'static str,
    format: LineFormat,
    templates: Vec<LineTemplate>,
    rng: SeededRng,
    line_count: u64,
    trace_id: String,
}

/// The request that a pod is serving, and the number of lines that the pod will still log for it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ActiveRequest {
    trace_id: String,
    remaining_lines: usize,
}

impl SimulatedService {
    /// Returns all services. The templates are the same for every seed, but the random values differ.
    pub(crate) fn all(seed: u64) -> Vec<Self> {
        let formats = [LineFormat::Json, LineFormat::Logfmt, LineFormat::Plain];
        let service = |(number, name): (usize, &&'static str)| {
            let mut rng = SeededRng::new(number as u64 + 1);
            let templates = (0..TEMPLATES_PER_SERVICE).map(|_| LineTemplate::new(&mut rng)).collect();
            let rng = SeededRng::new(number as u64 + 1_000 * (seed + 1));
            let format = formats[number % formats.len()];
            Self { name, format, templates, rng, line_count: 0, trace_id: String::new() }
        };
        SERVICES.iter().enumerate().map(service).collect()
    }

    /// Generates the next line of the pod that is serving `request`.
    pub(crate) fn next_line(&mut self, request: &mut ActiveRequest, time_ns: i64) -> LogLine {
        if request.remaining_lines == 0 {
            *request =
                ActiveRequest { trace_id: self.rng.trace_id(), remaining_lines: 3 + self.rng.below(18) };
        }
        request.remaining_lines -= 1;
        self.trace_id.clone_from(&request.trace_id);
        self.line_count += 1;
        // Approximates a Zipf distribution: the logarithm of the rank is uniform.
        let fraction = self.rng.below(1 << 20) as f64 / f64::from(1 << 20);
        let rank = (TEMPLATES_PER_SERVICE as f64).powf(fraction) as usize - 1;
        let template = self.templates[rank.min(TEMPLATES_PER_SERVICE - 1)].clone();
        let mut message = template.prefix.clone();
        for (words, variable) in &template.suffixes {
            message.push_str(words);
            self.write_variable(*variable, &mut message);
        }
        let text = match self.format {
            LineFormat::Json => self.format_json(&template, &message, time_ns),
            LineFormat::Logfmt => self.format_logfmt(&template, &message, time_ns),
            LineFormat::Plain => self.format_plain(&template, &message, time_ns),
        };
        LogLine { level: template.level, text, trace_id: self.trace_id.clone() }
    }

    fn write_variable(&mut self, variable: VariableKind, out: &mut String) {
        let rng = &mut self.rng;
        let _ = match variable {
            VariableKind::Count => write!(out, "{}", self.line_count / 10 + rng.next_u64() % 10),
            VariableKind::Millis => write!(out, "{}ms", rng.below(40) * rng.below(40)),
            VariableKind::User => write!(out, "user{:05}", rng.below(300) * rng.below(300)),
            VariableKind::Uuid => {
                let (high, low) = (rng.next_u64(), rng.next_u64());
                write!(out, "{:08x}-{:04x}-4{:03x}-a", high >> 32, high >> 16 & 0xffff, high & 0xfff)
                    .and_then(|()| write!(out, "{:03x}-{:012x}", low >> 52, low & 0xffff_ffff_ffff))
            }
            VariableKind::Address => write!(out, "10.0.{}.{}", rng.below(8), rng.below(256)),
            VariableKind::Bytes => write!(out, "{}", rng.below(1_000) * rng.below(1_000)),
        };
    }

    fn random_status(&mut self, level: &str) -> u32 {
        match level {
            "error" => self.rng.choose(&[500, 502, 503]),
            "warn" => self.rng.choose(&[400, 404, 429]),
            _ => self.rng.choose(&[200, 200, 200, 201, 204, 304]),
        }
    }

    fn format_json(&mut self, template: &LineTemplate, message: &str, time_ns: i64) -> String {
        let (level, path, name, trace_id) = (template.level, template.path, self.name, self.trace_id.clone());
        let (status, method) = (self.random_status(level), self.rng.choose(&METHODS));
        let millis = self.rng.below(60) * self.rng.below(60);
        // Some JSON encoders escape non-ASCII characters.
        let note = if self.rng.one_in(50) { r" \u2013 caf\u00e9" } else { "" };
        format!(
            r#"{{"ts":{}.{:03},"level":"{level}","logger":"{name}.http","msg":"{message}{note}","method":"{method}","path":"{path}","status":{status},"duration_ms":{millis},"trace_id":"{trace_id}"}}"#,
            time_ns / 1_000_000_000,
            time_ns / 1_000_000 % 1_000,
        )
    }

    fn format_logfmt(&mut self, template: &LineTemplate, message: &str, time_ns: i64) -> String {
        let (level, path, name, trace_id) = (template.level, template.path, self.name, self.trace_id.clone());
        let (status, method) = (self.random_status(level), self.rng.choose(&METHODS));
        let millis = self.rng.below(60) * self.rng.below(60);
        format!(
            r#"ts={}.{:03} level={level} logger={name}.http msg="{message}" method={method} path={path} status={status} duration_ms={millis} trace_id={trace_id}"#,
            time_ns / 1_000_000_000,
            time_ns / 1_000_000 % 1_000,
        )
    }

    fn format_plain(&mut self, template: &LineTemplate, message: &str, time_ns: i64) -> String {
        let (seconds, millis) = (time_ns / 1_000_000_000 % 86_400, time_ns / 1_000_000 % 1_000);
        let (hour, minute, second) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
        let (level, name, thread) = (template.level.to_uppercase(), self.name, self.rng.below(16));
        // The gateway logs with ANSI color codes.
        let (color, reset) = if name == "gateway" { ("\u{1b}[32m", "\u{1b}[0m") } else { ("", "") };
        let mut text = format!(
            "{hour:02}:{minute:02}:{second:02}.{millis:03} [worker-{thread}] {color}{level:5}{reset} \
             com.shop.{name}.Handler - {message}"
        );
        if template.level == "error" && self.rng.one_in(ERRORS_PER_STACK_TRACE) {
            let noun = template.prefix.rsplit(' ').next().unwrap_or_default();
            let _ = write!(text, "\njava.lang.IllegalStateException: no {noun} left");
            let top_class = self.rng.below(20);
            for frame in 0..STACK_TRACE_FRAMES {
                let (class, line) = ((top_class + frame) % 50, 10 + (top_class * 31 + frame * 17) % 400);
                let _ = write!(text, "\n\tat com.shop.{name}.Step{class}.run(Step{class}.java:{line})");
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_deterministic_in_all_formats() {
        let lines = || {
            let (mut services, mut request) = (SimulatedService::all(0), ActiveRequest::default());
            let mut line = |service: &mut SimulatedService| {
                service.next_line(&mut request, 1_700_000_000_123_456_789).text
            };
            (0..300).flat_map(|_| services.iter_mut().map(&mut line).collect::<Vec<_>>()).collect::<Vec<_>>()
        };
        let all = lines();
        assert_eq!(all, lines());
        assert!(all[0].starts_with(r#"{"ts":1700000000.123,"level":""#), "{}", all[0]);
        assert!(all[1].starts_with("ts=1700000000.123 level="), "{}", all[1]);
        assert!(all[2].starts_with("22:13:20.123 [worker-"), "{}", all[2]);
        assert!(all.iter().any(|line| line.lines().count() == STACK_TRACE_FRAMES + 2));
    }
}
