//! Builds JFR recordings with the classes and events of async-profiler.

use tricord_model::protobuf::put;

/// Class names with their fields as `name:class`. The prefix `*` marks a constant pool key and `+` an array.
const CLASSES: [(&str, &str); 13] = [
    ("long", ""),
    ("boolean", ""),
    ("java.lang.String", ""),
    ("jdk.types.Symbol", "string:java.lang.String"),
    ("java.lang.Class", "name:*jdk.types.Symbol"),
    ("jdk.types.Method", "type:*java.lang.Class name:*jdk.types.Symbol"),
    ("jdk.types.StackFrame", "method:*jdk.types.Method lineNumber:long"),
    ("jdk.types.StackTrace", "truncated:boolean frames:+jdk.types.StackFrame"),
    ("jdk.types.ThreadState", "name:java.lang.String"),
    ("jdk.ActiveSetting", "id:long name:java.lang.String value:java.lang.String"),
    (
        "jdk.ExecutionSample",
        "stackTrace:*jdk.types.StackTrace state:*jdk.types.ThreadState spanId:long spanName:long contextId:long",
    ),
    (
        "profiler.WallClockSample",
        "stackTrace:*jdk.types.StackTrace state:*jdk.types.ThreadState samples:long",
    ),
    ("jdk.JavaMonitorEnter", "duration:long stackTrace:*jdk.types.StackTrace"),
];

/// One chunk of a recording, whose clock ticks every microsecond. Concatenated chunks form a recording.
#[derive(Clone, Debug)]
pub struct TestRecording {
    classes: Vec<(&'static str, &'static str)>,
    /// Encoded pools of one constant each.
    pools: Vec<Vec<u8>>,
    events: Vec<u8>,
}

impl Default for TestRecording {
    fn default() -> Self {
        let mut recording = Self { classes: CLASSES.to_vec(), pools: Vec::new(), events: Vec::new() };
        for state in ["STATE_DEFAULT", "STATE_RUNNABLE", "STATE_SLEEPING"] {
            recording.add_constant("jdk.types.ThreadState", &encode_string(3, state));
        }
        recording
    }
}

impl TestRecording {
    /// The `state` of a sample of a CPU timer.
    pub const DEFAULT: u64 = 1;
    /// The `state` of a running thread.
    pub const RUNNABLE: u64 = 2;
    /// The `state` of a sleeping thread.
    pub const SLEEPING: u64 = 3;

    /// Defines a class. `fields` is a list such as `size:long stackTrace:*jdk.types.StackTrace`.
    #[must_use]
    pub fn with_class(mut self, name: &'static str, fields: &'static str) -> Self {
        self.classes.push((name, fields));
        self
    }

    /// Adds an encoded constant.
    #[must_use]
    pub fn with_constant(mut self, class: &str, value: &[u8]) -> Self {
        self.add_constant(class, value);
        self
    }

    /// Adds a setting of execution samples, such as one of async-profiler's options.
    #[must_use]
    pub fn with_setting(self, name: &str, value: &str) -> Self {
        self.with_event_setting("jdk.ExecutionSample", name, value)
    }

    /// Adds a setting of the events of `class`, with the name as a pooled Latin-1 string and the value as
    /// UTF-16.
    #[must_use]
    pub fn with_event_setting(mut self, class: &str, name: &str, value: &str) -> Self {
        let key = self.add_constant("java.lang.String", &encode_string(5, name));
        let event = [
            varints(&[self.class_id("jdk.ActiveSetting"), self.class_id(class), 2, key]),
            encode_string(4, value),
        ];
        self.events.extend(with_size_prefix(&event.concat()));
        self
    }

    /// Adds an event with the stack `class.method;…`, outermost first. Frames have the line 7, and missing
    /// fields are 0.
    #[must_use]
    pub fn with_event(mut self, class: &str, stack: &str, values: &[(&str, u64)]) -> Self {
        let frames: Vec<&str> = stack.rsplit(';').filter(|frame| !frame.is_empty()).collect();
        let mut trace = vec![0, frames.len() as u64];
        for frame in frames {
            let (owner, method) = frame.rsplit_once('.').unwrap_or(("", frame));
            let owner = self.add_constant("jdk.types.Symbol", &encode_string(3, owner));
            let method = self.add_constant("jdk.types.Symbol", &encode_string(3, method));
            let owner = self.add_constant("java.lang.Class", &varints(&[owner]));
            trace.extend([self.add_constant("jdk.types.Method", &varints(&[owner, method])), 7]);
        }
        let trace = self.add_constant("jdk.types.StackTrace", &varints(&trace));
        let mut event = vec![self.class_id(class)];
        let fields = self.classes.iter().find(|entry| entry.0 == class).map_or("", |entry| entry.1);
        for (name, _) in parse_fields(fields) {
            let value = values.iter().find(|pair| pair.0 == name).map_or(0, |pair| pair.1);
            event.push(if name == "stackTrace" { trace } else { value });
        }
        self.events.extend(with_size_prefix(&varints(&event)));
        self
    }

    /// Encodes the header, metadata, events and constant pools.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let pools = [varints(&[1, 0, 0, 0, 0, self.pools.len() as u64]), self.pools.concat()];
        let (metadata, checkpoint) = (self.encode_metadata(), with_size_prefix(&pools.concat()));
        let checkpoint_offset = (68 + metadata.len() + self.events.len()) as u64;
        let mut out = b"FLR\0\0\x02\0\0".to_vec();
        let size = checkpoint_offset + checkpoint.len() as u64;
        for field in [size, checkpoint_offset, 68, 0, 0, 0, 1_000_000] {
            out.extend(field.to_be_bytes());
        }
        [out, vec![0, 0, 0, 1], metadata, self.events.clone(), checkpoint].concat()
    }

    fn encode_metadata(&self) -> Vec<u8> {
        let (mut strings, mut elements) = (Vec::<Vec<u8>>::new(), Vec::<u64>::new());
        let mut add_element = |name: &str, attributes: &[(&str, &str)], children: usize| {
            let mut add_string = |text: &str| {
                strings.push(encode_string(3, text));
                strings.len() as u64 - 1
            };
            elements.extend([add_string(name), attributes.len() as u64]);
            for &(key, value) in attributes {
                elements.extend([add_string(key), add_string(value)]);
            }
            elements.push(children as u64);
        };
        add_element("root", &[], 1);
        add_element("metadata", &[], self.classes.len());
        for &(name, fields) in &self.classes {
            let (id, fields) = (self.class_id(name).to_string(), parse_fields(fields));
            add_element("class", &[("name", name), ("id", id.as_str())], fields.len());
            for (name, class) in fields {
                let id = self.class_id(class.trim_start_matches(['*', '+'])).to_string();
                let mut attributes = vec![("name", name), ("class", id.as_str())];
                attributes.extend(class.starts_with('*').then_some(("constantPool", "true")));
                attributes.extend(class.starts_with('+').then_some(("dimension", "1")));
                add_element("field", attributes.as_slice(), 0);
            }
        }
        let header = varints(&[0, 0, 0, 0, strings.len() as u64]);
        with_size_prefix(&[header, strings.concat(), varints(&elements)].concat())
    }

    /// The IDs 0 and 1 belong to the metadata and checkpoint events.
    fn class_id(&self, name: &str) -> u64 {
        self.classes.iter().take_while(|entry| entry.0 != name).count() as u64 + 2
    }

    /// Returns the key of the new constant.
    fn add_constant(&mut self, class: &str, value: &[u8]) -> u64 {
        let key = self.pools.len() as u64 + 1;
        let pool = [varints(&[self.class_id(class), 1, key]), value.to_vec()].concat();
        self.pools.push(pool);
        key
    }
}

/// Returns the `labels` part of Pyroscope's Java SDK. `strings` get the IDs 1, 2 and so on, and context 1 has
/// one label whose name and value are the first two strings.
#[must_use]
pub fn encode_labels(strings: &[&str]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut add_entry = |field: u32, id: u64, value: &[u8]| {
        let mut entry = Vec::new();
        put::varint(1, id, &mut entry);
        put::bytes(2, value, &mut entry);
        put::bytes(field, &entry, &mut out);
    };
    add_entry(1, 1, b"\x0a\x04\x08\x01\x10\x02".as_slice());
    for (string, id) in strings.iter().zip(1u64..) {
        add_entry(2, id, string.as_bytes());
    }
    out
}

fn parse_fields(fields: &str) -> Vec<(&str, &str)> {
    fields.split(' ').filter_map(|field| field.split_once(':')).collect()
}

/// Encodes JFR varints, whose ninth byte has eight bits.
fn varints(values: &[u64]) -> Vec<u8> {
    let mut out = Vec::new();
    for mut value in values.iter().copied() {
        for _ in 0..8 {
            if value < 0x80 {
                break;
            }
            out.push((value as u8) | 0x80);
            value >>= 7;
        }
        out.push(value as u8);
    }
    out
}

/// Encodes a string. For ASCII, the encodings 3 (UTF-8), 4 (UTF-16) and 5 (Latin-1) have the same bytes.
fn encode_string(encoding: u64, text: &str) -> Vec<u8> {
    [varints(&[encoding, text.len() as u64]), text.as_bytes().to_vec()].concat()
}

/// Prepends the size of an event, padded to four bytes as in real recordings.
fn with_size_prefix(event: &[u8]) -> Vec<u8> {
    let size = event.len() + 4;
    let mut out = vec![
        (size as u8) | 0x80,
        ((size >> 7) as u8) | 0x80,
        ((size >> 14) as u8) | 0x80,
        (size >> 21) as u8,
    ];
    out.extend_from_slice(event);
    out
}
