//! Syslog framing in a TCP stream (RFC 6587): a message has a length prefix, or ends with a line feed or NUL.

/// Longer messages are truncated.
const MAX_MESSAGE_BYTES: usize = 256 << 10;
/// Maximum number of digits in a length prefix.
const MAX_DIGITS: usize = 8;

/// The bytes of one message, without framing.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) bytes: Vec<u8>,
    /// Whether the message exceeded [`MAX_MESSAGE_BYTES`] or the connection closed before its announced
    /// length.
    pub(super) is_truncated: bool,
}

/// Splits a TCP byte stream into syslog messages.
#[derive(Debug, Default)]
pub(super) struct Frames {
    bytes: Vec<u8>,
    /// Offset in `bytes` of the next message.
    at: usize,
    /// Remaining bytes of a truncated length-prefixed message, which must be discarded.
    skipped: usize,
    /// Whether the bytes up to the next trailer belong to a truncated message and must be discarded.
    skips_line: bool,
}

impl Frames {
    /// Appends the next bytes of the stream.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.bytes.drain(..self.at);
        self.at = 0;
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the next complete message, if any.
    pub(super) fn next(&mut self) -> Option<Frame> {
        loop {
            self.skip();
            let rest = self.bytes.get(self.at..).filter(|rest| !rest.is_empty())?;
            match counted(rest) {
                Counted::Unknown => return None,
                Counted::Behind(digits, length) => {
                    let kept = length.min(MAX_MESSAGE_BYTES);
                    let message = rest.get(digits..digits + kept)?.to_vec();
                    self.at += digits + kept;
                    self.skipped = length - kept;
                    return Some(Frame { bytes: message, is_truncated: kept < length });
                }
                Counted::No => {
                    let end = find_trailer(rest);
                    if end.is_none() && rest.len() <= MAX_MESSAGE_BYTES {
                        return None;
                    }
                    let kept = end.unwrap_or(rest.len()).min(MAX_MESSAGE_BYTES);
                    let message = rest[..kept].to_vec();
                    self.skips_line = end != Some(kept);
                    self.at += kept + usize::from(!self.skips_line);
                    if message.iter().any(|byte| !byte.is_ascii_whitespace()) {
                        return Some(Frame { bytes: message, is_truncated: self.skips_line });
                    }
                }
            }
        }
    }

    /// Discards the buffered remainder of a truncated message.
    fn skip(&mut self) {
        let here = self.skipped.min(self.bytes.len() - self.at);
        self.skipped -= here;
        self.at += here;
        if self.skips_line {
            let end = find_trailer(&self.bytes[self.at..]);
            self.skips_line = end.is_none();
            self.at = end.map_or(self.bytes.len(), |end| self.at + end + 1);
        }
    }

    /// Returns the incomplete message at the end of the stream: a line without a trailer, or the start of a
    /// length-prefixed message.
    pub(super) fn rest(&mut self) -> Option<Frame> {
        self.skip();
        let rest = self.bytes.split_off(self.at);
        let frame = match counted(&rest) {
            Counted::Behind(digits, _) => Frame { bytes: rest[digits..].to_vec(), is_truncated: true },
            Counted::No | Counted::Unknown => Frame { bytes: rest, is_truncated: false },
        };
        frame.bytes.iter().any(|byte| !byte.is_ascii_whitespace()).then_some(frame)
    }
}

/// Returns the position of the byte that ends a message without a length prefix.
fn find_trailer(bytes: &[u8]) -> Option<usize> {
    memchr::memchr2(b'\n', b'\0', bytes)
}

/// The result of parsing a message's length prefix ("octet counting" in RFC 6587).
enum Counted {
    /// The length of the prefix including its space, and the length of the message.
    Behind(usize, usize),
    No,
    /// More input is needed to decide.
    Unknown,
}

fn counted(bytes: &[u8]) -> Counted {
    let digits = bytes.iter().take(MAX_DIGITS + 1).take_while(|byte| byte.is_ascii_digit()).count();
    match bytes.get(digits) {
        _ if digits == 0 || digits > MAX_DIGITS || bytes[0] == b'0' => Counted::No,
        None => Counted::Unknown,
        // A message without a prefix can also start with a number. A real prefix is followed by the priority,
        // which starts with `<`.
        Some(b' ') => match bytes.get(digits + 1) {
            None => Counted::Unknown,
            Some(b'<') => {
                let length =
                    bytes[..digits].iter().fold(0, |length, byte| length * 10 + usize::from(byte - b'0'));
                Counted::Behind(digits + 1, length)
            }
            Some(_) => Counted::No,
        },
        Some(_) => Counted::No,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read_frames(stream: &[u8], step: usize) -> Vec<Frame> {
        let (mut frames, mut all) = (Frames::default(), Vec::new());
        for part in stream.chunks(step) {
            frames.feed(part);
            all.extend(std::iter::from_fn(|| frames.next()));
        }
        all.extend(frames.rest());
        all
    }

    fn read(stream: &[u8], step: usize) -> Vec<String> {
        read_frames(stream, step).into_iter().map(|frame| String::from_utf8(frame.bytes).unwrap()).collect()
    }

    #[test]
    fn nul_ends_a_message_unless_it_has_a_length_prefix() {
        let stream = b"<11>one\0<11>two\n\x007 <11>a\0b\0<11>last\0";
        for step in 1..=stream.len() {
            assert_eq!(read(stream, step), ["<11>one", "<11>two", "<11>a\0b", "<11>last"], "{step}");
        }
    }

    #[test]
    fn only_incomplete_messages_are_marked_as_truncated() {
        const MAX: usize = MAX_MESSAGE_BYTES;
        let full = format!("<1>{}", "x".repeat(MAX - 3));
        for (stream, expected) in [
            (format!("{full}\n<1>a"), [(MAX, false), (4, false)]),
            (format!("{full}x\0<1>a\0"), [(MAX, true), (4, false)]),
            (format!("{MAX} {full}9 <1>a"), [(MAX, false), (4, true)]),
            (format!("{} {full}x4 <1>a", MAX + 1), [(MAX, true), (4, false)]),
        ] {
            for step in [65_536, stream.len()] {
                let frames = read_frames(stream.as_bytes(), step);
                let found: Vec<_> =
                    frames.iter().map(|frame| (frame.bytes.len(), frame.is_truncated)).collect();
                assert_eq!(found, expected, "{step}");
            }
        }
    }

    #[test]
    fn both_ways_of_framing_are_read_in_any_parts() {
        let stream = b"<13>one\n7 <13>t\no\n\n5 apples\r\n<1>last";
        for step in 1..=stream.len() {
            assert_eq!(read(stream, step), ["<13>one", "<13>t\no", "5 apples\r", "<1>last"], "{step}");
        }
    }

    #[test]
    fn long_messages_are_cut_and_the_next_one_is_found() {
        let long = "x".repeat(MAX_MESSAGE_BYTES + 10);
        for stream in [format!("{long}\n<1>next\n"), format!("{} <1>{long}9 <1>next\n\n", long.len() + 3)] {
            for step in [1000, 65_536, stream.len()] {
                let all = read(stream.as_bytes(), step);
                assert_eq!((all.len(), all[0].len()), (2, MAX_MESSAGE_BYTES), "{step}");
                assert_eq!(all[1].trim_end(), "<1>next");
            }
        }
    }

    proptest! {
        #[test]
        fn nothing_is_lost_of_lines(lines in prop::collection::vec("[a-z<>]{1,9}", 0..9), step in 1usize..20) {
            prop_assert_eq!(read(lines.join("\n").as_bytes(), step), lines);
        }

        #[test]
        fn garbage_ends(bytes in prop::collection::vec(prop_oneof![Just(b'1'), Just(b' '), Just(b'<'), any::<u8>()], 0..200)) {
            let mut frames = Frames::default();
            frames.feed(&bytes);
            while frames.next().is_some() {}
            let _ = frames.rest();
        }
    }
}
