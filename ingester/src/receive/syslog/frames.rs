//! Syslog framing in a TCP stream (RFC 6587): a message has a length prefix, or ends with a line feed or NUL.

/// Longer messages are truncated.
const MAX_MESSAGE_BYTES: usize = 256 << 10;
/// Maximum number of digits in a length prefix.
const MAX_LENGTH_DIGITS: usize = 8;

/// The bytes of one message, without framing.
#[derive(Debug)]
pub(super) struct SyslogFrame {
    pub(super) bytes: Vec<u8>,
    /// Whether the message exceeded [`MAX_MESSAGE_BYTES`] or the connection closed before its announced
    /// length.
    pub(super) is_truncated: bool,
}

/// Splits a TCP byte stream into syslog messages.
#[derive(Debug, Default)]
pub(super) struct FrameDecoder {
    bytes: Vec<u8>,
    /// Offset in `bytes` of the next message.
    offset: usize,
    /// Remaining bytes of a truncated length-prefixed message, which must be discarded.
    bytes_to_skip: usize,
    /// Whether the bytes up to the next line feed or NUL belong to a truncated message and must be discarded.
    is_skipping_line: bool,
}

impl FrameDecoder {
    /// Appends the next bytes of the stream.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.bytes.drain(..self.offset);
        self.offset = 0;
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the next complete message, if any.
    pub(super) fn next(&mut self) -> Option<SyslogFrame> {
        loop {
            self.skip_truncated();
            let rest = self.bytes.get(self.offset..).filter(|rest| !rest.is_empty())?;
            match parse_octet_count(rest) {
                OctetCount::Incomplete => return None,
                OctetCount::Present(prefix_len, length) => {
                    let frame_len = length.min(MAX_MESSAGE_BYTES);
                    let message = rest.get(prefix_len..prefix_len + frame_len)?.to_vec();
                    self.offset += prefix_len + frame_len;
                    self.bytes_to_skip = length - frame_len;
                    return Some(SyslogFrame { bytes: message, is_truncated: frame_len < length });
                }
                OctetCount::Absent => {
                    let end = find_trailer(rest);
                    if end.is_none() && rest.len() <= MAX_MESSAGE_BYTES {
                        return None;
                    }

                    let frame_len = end.unwrap_or(rest.len()).min(MAX_MESSAGE_BYTES);
                    let message = rest[..frame_len].to_vec();
                    self.is_skipping_line = end != Some(frame_len);
                    self.offset += frame_len + usize::from(!self.is_skipping_line);
                    if message.iter().any(|byte| !byte.is_ascii_whitespace()) {
                        return Some(SyslogFrame { bytes: message, is_truncated: self.is_skipping_line });
                    }
                }
            }
        }
    }

    /// Discards the buffered remainder of a truncated message.
    fn skip_truncated(&mut self) {
        let count = self.bytes_to_skip.min(self.bytes.len() - self.offset);
        self.bytes_to_skip -= count;
        self.offset += count;
        if self.is_skipping_line {
            let end = find_trailer(&self.bytes[self.offset..]);
            self.is_skipping_line = end.is_none();
            self.offset = end.map_or(self.bytes.len(), |end| self.offset + end + 1);
        }
    }

    /// Returns the incomplete message at the end of the stream: an unterminated line, or the start of a
    /// length-prefixed message.
    pub(super) fn finish(&mut self) -> Option<SyslogFrame> {
        self.skip_truncated();
        let rest = self.bytes.split_off(self.offset);
        let frame = match parse_octet_count(&rest) {
            OctetCount::Present(prefix_len, _) => {
                SyslogFrame { bytes: rest[prefix_len..].to_vec(), is_truncated: true }
            }
            OctetCount::Absent | OctetCount::Incomplete => SyslogFrame { bytes: rest, is_truncated: false },
        };
        frame.bytes.iter().any(|byte| !byte.is_ascii_whitespace()).then_some(frame)
    }
}

/// Returns the position of the byte that ends a message without a length prefix.
fn find_trailer(bytes: &[u8]) -> Option<usize> {
    memchr::memchr2(b'\n', b'\0', bytes)
}

/// The result of parsing a message's length prefix ("octet counting" in RFC 6587).
enum OctetCount {
    /// The length of the prefix including its space, and the length of the message.
    Present(usize, usize),
    Absent,
    /// More input is needed to decide.
    Incomplete,
}

fn parse_octet_count(bytes: &[u8]) -> OctetCount {
    let digits = bytes.iter().take(MAX_LENGTH_DIGITS + 1).take_while(|byte| byte.is_ascii_digit()).count();
    match bytes.get(digits) {
        _ if digits == 0 || digits > MAX_LENGTH_DIGITS || bytes[0] == b'0' => OctetCount::Absent,
        None => OctetCount::Incomplete,
        // A message without a prefix can also start with a number. A real prefix is followed by the priority,
        // which starts with `<`.
        Some(b' ') => match bytes.get(digits + 1) {
            None => OctetCount::Incomplete,
            Some(b'<') => {
                let length =
                    bytes[..digits].iter().fold(0, |length, byte| length * 10 + usize::from(byte - b'0'));
                OctetCount::Present(digits + 1, length)
            }
            Some(_) => OctetCount::Absent,
        },
        Some(_) => OctetCount::Absent,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read_frames(stream: &[u8], chunk_len: usize) -> Vec<SyslogFrame> {
        let (mut frames, mut messages) = (FrameDecoder::default(), Vec::new());
        for chunk in stream.chunks(chunk_len) {
            frames.feed(chunk);
            messages.extend(std::iter::from_fn(|| frames.next()));
        }
        messages.extend(frames.finish());
        messages
    }

    fn read(stream: &[u8], chunk_len: usize) -> Vec<String> {
        read_frames(stream, chunk_len)
            .into_iter()
            .map(|frame| String::from_utf8(frame.bytes).unwrap())
            .collect()
    }

    #[test]
    fn nul_ends_a_message_unless_it_has_a_length_prefix() {
        let stream = b"<11>one\0<11>two\n\x007 <11>a\0b\0<11>last\0";
        for chunk_len in 1..=stream.len() {
            assert_eq!(
                read(stream, chunk_len),
                ["<11>one", "<11>two", "<11>a\0b", "<11>last"],
                "{chunk_len}"
            );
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
            for chunk_len in [65_536, stream.len()] {
                let frames = read_frames(stream.as_bytes(), chunk_len);
                let found: Vec<_> =
                    frames.iter().map(|frame| (frame.bytes.len(), frame.is_truncated)).collect();
                assert_eq!(found, expected, "{chunk_len}");
            }
        }
    }

    #[test]
    fn decodes_both_framings_at_any_chunk_size() {
        let stream = b"<13>one\n7 <13>t\no\n\n5 apples\r\n<1>last";
        for chunk_len in 1..=stream.len() {
            assert_eq!(
                read(stream, chunk_len),
                ["<13>one", "<13>t\no", "5 apples\r", "<1>last"],
                "{chunk_len}"
            );
        }
    }

    #[test]
    fn truncates_long_message_and_decodes_the_next() {
        let long = "x".repeat(MAX_MESSAGE_BYTES + 10);
        for stream in [format!("{long}\n<1>next\n"), format!("{} <1>{long}9 <1>next\n\n", long.len() + 3)] {
            for chunk_len in [1000, 65_536, stream.len()] {
                let messages = read(stream.as_bytes(), chunk_len);
                assert_eq!((messages.len(), messages[0].len()), (2, MAX_MESSAGE_BYTES), "{chunk_len}");
                assert_eq!(messages[1].trim_end(), "<1>next");
            }
        }
    }

    proptest! {
        #[test]
        fn newline_framing_round_trips(lines in prop::collection::vec("[a-z<>]{1,9}", 0..9), chunk_len in 1usize..20) {
            prop_assert_eq!(read(lines.join("\n").as_bytes(), chunk_len), lines);
        }

        #[test]
        fn terminates_on_arbitrary_input(bytes in prop::collection::vec(prop_oneof![Just(b'1'), Just(b' '), Just(b'<'), any::<u8>()], 0..200)) {
            let mut frames = FrameDecoder::default();
            frames.feed(&bytes);
            while frames.next().is_some() {}
            let _ = frames.finish();
        }
    }
}
