//! Seeded generator of service log lines in JSON, logfmt, and plain text with stack traces. Each service has
//! 200 templates, and most lines come from a few of them.

use std::fmt::Write as _;

use crate::random::Random;

const TEMPLATES: usize = 200;
const FRAMES: usize = 40;
/// On average, one in this many plain-text errors has a stack trace.
const TRACED_ERRORS: usize = 4;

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
enum Value {
    Count,
    Millis,
    User,
    Uuid,
    Address,
    Bytes,
}

const TAILS: [(&str, Value); 8] = [
    (" from ", Value::Address),
    (" for user ", Value::User),
    (" after ", Value::Millis),
    (" with items: ", Value::Count),
    (" in ", Value::Millis),
    (", size ", Value::Bytes),
    (", id ", Value::Uuid),
    (", attempt ", Value::Count),
];

#[derive(Clone, Debug)]
struct Template {
    level: &'static str,
    path: &'static str,
    start: String,
    tails: Vec<(&'static str, Value)>,
}

impl Template {
    fn new(random: &mut Random) -> Self {
        let level = match random.below(100) {
            0..70 => "info",
            70..85 => "debug",
            85..95 => "warn",
            _ => "error",
        };
        let start = format!("{} {}", random.of(&VERBS), random.of(&NOUNS));
        let tails = (0..1 + random.below(2)).map(|_| random.of(&TAILS)).collect();
        Self { level, path: random.of(&PATHS), start, tails }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Json,
    Logfmt,
    Plain,
}

/// A log line and the values for its structured metadata.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) level: &'static str,
    pub(crate) text: String,
    pub(crate) trace: String,
}

/// Generates the log lines of one service.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    pub(crate) name: &'static str,
    form: Form,
    templates: Vec<Template>,
    random: Random,
    count: u64,
    trace: String,
}

/// The request that a pod is serving, and the number of lines that the pod will still log for it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Served {
    trace: String,
    left: usize,
}

impl Service {
    /// Returns all services for one client. The templates are the same for every client, but the random
    /// values differ.
    pub(crate) fn all(sender: usize) -> Vec<Self> {
        let forms = [Form::Json, Form::Logfmt, Form::Plain];
        let service = |(number, name): (usize, &&'static str)| {
            let mut random = Random::new(number as u64 + 1);
            let templates = (0..TEMPLATES).map(|_| Template::new(&mut random)).collect();
            let random = Random::new((number + 1_000 * (sender + 1)) as u64);
            let form = forms[number % forms.len()];
            Self { name, form, templates, random, count: 0, trace: String::new() }
        };
        SERVICES.iter().enumerate().map(service).collect()
    }

    /// Generates the next line of the pod that is serving `request`.
    pub(crate) fn line(&mut self, served: &mut Served, time_ns: i64) -> Line {
        if served.left == 0 {
            *served = Served { trace: self.random.id(), left: 3 + self.random.below(18) };
        }
        served.left -= 1;
        self.trace.clone_from(&served.trace);
        self.count += 1;
        // Approximates a Zipf distribution: the logarithm of the rank is uniform.
        let share = self.random.below(1 << 20) as f64 / f64::from(1 << 20);
        let rank = (TEMPLATES as f64).powf(share) as usize - 1;
        let template = self.templates[rank.min(TEMPLATES - 1)].clone();
        let mut message = template.start.clone();
        for (words, value) in &template.tails {
            message.push_str(words);
            self.value(*value, &mut message);
        }
        let text = match self.form {
            Form::Json => self.json(&template, &message, time_ns),
            Form::Logfmt => self.logfmt(&template, &message, time_ns),
            Form::Plain => self.plain(&template, &message, time_ns),
        };
        Line { level: template.level, text, trace: self.trace.clone() }
    }

    fn value(&mut self, value: Value, out: &mut String) {
        let random = &mut self.random;
        let _ = match value {
            Value::Count => write!(out, "{}", self.count / 10 + random.next() % 10),
            Value::Millis => write!(out, "{}ms", random.below(40) * random.below(40)),
            Value::User => write!(out, "user{:05}", random.below(300) * random.below(300)),
            Value::Uuid => {
                let (high, low) = (random.next(), random.next());
                write!(out, "{:08x}-{:04x}-4{:03x}-a", high >> 32, high >> 16 & 0xffff, high & 0xfff)
                    .and_then(|()| write!(out, "{:03x}-{:012x}", low >> 52, low & 0xffff_ffff_ffff))
            }
            Value::Address => write!(out, "10.0.{}.{}", random.below(8), random.below(256)),
            Value::Bytes => write!(out, "{}", random.below(1_000) * random.below(1_000)),
        };
    }

    fn status(&mut self, level: &str) -> u32 {
        match level {
            "error" => self.random.of(&[500, 502, 503]),
            "warn" => self.random.of(&[400, 404, 429]),
            _ => self.random.of(&[200, 200, 200, 201, 204, 304]),
        }
    }

    fn json(&mut self, template: &Template, message: &str, time_ns: i64) -> String {
        let (level, path, name, trace) = (template.level, template.path, self.name, self.trace.clone());
        let (status, method) = (self.status(level), self.random.of(&METHODS));
        let millis = self.random.below(60) * self.random.below(60);
        // Some JSON encoders escape non-ASCII characters.
        let note = if self.random.one_in(50) { r" \u2013 caf\u00e9" } else { "" };
        format!(
            r#"{{"ts":{}.{:03},"level":"{level}","logger":"{name}.http","msg":"{message}{note}","method":"{method}","path":"{path}","status":{status},"duration_ms":{millis},"trace_id":"{trace}"}}"#,
            time_ns / 1_000_000_000,
            time_ns / 1_000_000 % 1_000,
        )
    }

    fn logfmt(&mut self, template: &Template, message: &str, time_ns: i64) -> String {
        let (level, path, name, trace) = (template.level, template.path, self.name, self.trace.clone());
        let (status, method) = (self.status(level), self.random.of(&METHODS));
        let millis = self.random.below(60) * self.random.below(60);
        format!(
            r#"ts={}.{:03} level={level} logger={name}.http msg="{message}" method={method} path={path} status={status} duration_ms={millis} trace_id={trace}"#,
            time_ns / 1_000_000_000,
            time_ns / 1_000_000 % 1_000,
        )
    }

    fn plain(&mut self, template: &Template, message: &str, time_ns: i64) -> String {
        let (seconds, millis) = (time_ns / 1_000_000_000 % 86_400, time_ns / 1_000_000 % 1_000);
        let (hour, minute, second) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
        let (level, name, thread) = (template.level.to_uppercase(), self.name, self.random.below(16));
        // The gateway logs with ANSI color codes.
        let (colour, end) = if name == "gateway" { ("\u{1b}[32m", "\u{1b}[0m") } else { ("", "") };
        let mut text = format!(
            "{hour:02}:{minute:02}:{second:02}.{millis:03} [worker-{thread}] {colour}{level:5}{end} \
             com.shop.{name}.Handler - {message}"
        );
        if template.level == "error" && self.random.one_in(TRACED_ERRORS) {
            let noun = template.start.rsplit(' ').next().unwrap_or_default();
            let _ = write!(text, "\njava.lang.IllegalStateException: no {noun} left");
            let path = self.random.below(20);
            for frame in 0..FRAMES {
                let (class, line) = ((path + frame) % 50, 10 + (path * 31 + frame * 17) % 400);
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
    fn the_same_seed_gives_the_same_lines_of_all_forms() {
        let lines = || {
            let (mut services, mut served) = (Service::all(0), Served::default());
            let mut line = |service: &mut Service| service.line(&mut served, 1_700_000_000_123_456_789).text;
            (0..300).flat_map(|_| services.iter_mut().map(&mut line).collect::<Vec<_>>()).collect::<Vec<_>>()
        };
        let all = lines();
        assert_eq!(all, lines());
        assert!(all[0].starts_with(r#"{"ts":1700000000.123,"level":""#), "{}", all[0]);
        assert!(all[1].starts_with("ts=1700000000.123 level="), "{}", all[1]);
        assert!(all[2].starts_with("22:13:20.123 [worker-"), "{}", all[2]);
        assert!(all.iter().any(|line| line.lines().count() == FRAMES + 2));
    }
}
