//! The selectors and time range of a delete request, and their encoding.

use crate::codec::{CodecError, Reader, Writer};
use crate::{Labels, MatchOp, Matcher};

/// Selects the samples or log records to delete, by series or stream selectors and a time range. Requests to
/// pin traces use the same type.
#[derive(Clone, Debug, Default)]
pub struct Deletion {
    /// A series or stream is selected if it satisfies all matchers of at least one selector.
    pub selectors: Vec<Vec<Matcher>>,
    /// Start of the time range in milliseconds, inclusive.
    pub start_ms: i64,
    /// End of the time range in milliseconds, inclusive.
    pub end_ms: i64,
    /// If set, the log records that match this LogQL query are deleted instead of samples.
    pub logs: Option<String>,
    /// If set, nothing is deleted: the traces that match this TraceQL query are pinned, which exempts them
    /// from sampling.
    pub pins: Option<String>,
}

/// Format version of a sample deletion.
const VERSION: u8 = 1;
/// Format version of a log deletion, which ends with the LogQL query.
const OF_LOGS: u8 = 2;
/// Format version of a trace pin, which ends with the TraceQL query. Version 3 is written only by data nodes,
/// for trace sampling.
const OF_PINS: u8 = 4;
const OPS: [MatchOp; 4] = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];

impl Deletion {
    /// Maximum encoded size.
    pub const MAX_BYTES: usize = 64 << 10;

    /// Returns whether `labels` match any selector.
    #[must_use]
    pub fn matches(&self, labels: &Labels) -> bool {
        let holds = |matcher: &Matcher| matcher.matches(labels.get(&matcher.name).unwrap_or(""));
        self.selectors.iter().any(|selector| selector.iter().all(holds))
    }

    /// Appends the encoded deletion to `out`.
    pub fn encode(&self, out: &mut Writer<'_>) {
        out.u8(match (&self.logs, &self.pins) {
            (Some(_), _) => OF_LOGS,
            (None, Some(_)) => OF_PINS,
            (None, None) => VERSION,
        });
        out.i64(self.start_ms);
        out.i64(self.end_ms);
        out.u64(self.selectors.len() as u64);
        for selector in &self.selectors {
            out.u64(selector.len() as u64);
            for matcher in selector {
                out.str(&matcher.name);
                out.u8(OPS.iter().position(|op| *op == matcher.op).unwrap_or(0) as u8);
                out.str(&matcher.value);
            }
        }
        if let Some(query) = self.logs.as_ref().or(self.pins.as_ref()) {
            out.str(query);
        }
    }

    /// Decodes the output of [`DeletionSpec::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the input is malformed, has a newer version, or contains an invalid regular
    /// expression.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let version = input.u8()?;
        if ![VERSION, OF_LOGS, OF_PINS].contains(&version) {
            return Err(CodecError::Invalid("a deletion has an unknown version: it may be of a newer build"));
        }
        let (start_ms, end_ms) = (input.i64()?, input.i64()?);
        let mut selectors = Vec::new();
        for _ in 0..input.count(1)? {
            let mut selector = Vec::new();
            for _ in 0..input.count(3)? {
                let name = input.str()?;
                let op = OPS.get(usize::from(input.u8()?)).copied();
                let op = op.ok_or(CodecError::Invalid("a matcher has an unknown operator"))?;
                let matcher = Matcher::new(name, op, input.str()?);
                selector
                    .push(matcher.map_err(|_| CodecError::Invalid("a matcher has no regular expression"))?);
            }
            selectors.push(selector);
        }
        let query = if version == VERSION { None } else { Some(input.str()?.to_owned()) };
        let (logs, pins) = if version == OF_PINS { (None, query) } else { (query, None) };
        Ok(Self { selectors, start_ms, end_ms, logs, pins })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Deletion {
        let matcher = |name: &str, op, value: &str| Matcher::new(name, op, value).unwrap();
        let selectors = vec![
            vec![matcher("job", MatchOp::Equal, "a"), matcher("code", MatchOp::NotRegex, "2..")],
            vec![matcher("__name__", MatchOp::Regex, "up|down"), matcher("x", MatchOp::NotEqual, "")],
        ];
        Deletion { selectors, start_ms: -5, end_ms: 1_700_000_000_000, logs: None, pins: None }
    }

    fn encoded(deletion: &Deletion) -> Vec<u8> {
        let mut bytes = Vec::new();
        deletion.encode(&mut Writer::new(&mut bytes));
        bytes
    }

    #[test]
    fn a_deletion_comes_back_as_it_was() {
        let bytes = encoded(&example());
        let mut input = Reader::new(&bytes);
        let back = Deletion::decode(&mut input).unwrap();
        assert!(input.is_empty());
        assert_eq!((back.start_ms, back.end_ms, encoded(&back)), (-5, 1_700_000_000_000, bytes.clone()));
        for (labels, expected) in [
            (Labels::from_pairs([("job", "a"), ("code", "500")]), true),
            (Labels::from_pairs([("job", "a"), ("code", "200")]), false),
            (Labels::from_pairs([("__name__", "up"), ("x", "1")]), true),
            (Labels::from_pairs([("__name__", "up")]), false),
        ] {
            assert_eq!(back.matches(&labels), expected, "{labels}");
        }
    }

    #[test]
    fn log_records_and_pins_have_their_query() {
        let query = r#"{job="a"} |= "secret""#;
        let deletion = Deletion { logs: Some(query.to_owned()), ..example() };
        let back = Deletion::decode(&mut Reader::new(&encoded(&deletion))).unwrap();
        assert_eq!((back.logs.as_deref(), back.pins), (Some(query), None));
        let pins = Deletion { pins: Some(query.to_owned()), ..example() };
        let back = Deletion::decode(&mut Reader::new(&encoded(&pins))).unwrap();
        assert_eq!((back.logs, back.pins.as_deref()), (None, Some(query)));
    }

    #[test]
    fn every_cut_is_noticed_and_no_damage_is_a_panic() {
        let bytes = encoded(&Deletion { logs: Some("{}".to_owned()), ..example() });
        for at in 0..bytes.len() {
            assert!(Deletion::decode(&mut Reader::new(&bytes[..at])).is_err(), "cut at {at}");
            for bits in [1, 0x80, 0xff] {
                let mut damaged = bytes.clone();
                damaged[at] ^= bits;
                let _ = Deletion::decode(&mut Reader::new(&damaged));
            }
        }
    }
}
