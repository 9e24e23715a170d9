//! The selectors and time range of a delete request, and their encoding.

use serde::{Deserialize, Serialize};

use crate::codec::{CodecError, Reader, Writer};
use crate::{Labels, MatchOp, Matcher, Tenant, TraceId};

/// Selects the samples, log records or profiles to delete, by series or stream selectors and a time range. Requests to
/// pin or erase traces use the same type.
#[derive(Clone, Debug, Default)]
pub struct DeletionSpec {
    /// A series or stream is selected if it satisfies all matchers of at least one selector.
    pub selectors: Vec<Vec<Matcher>>,
    /// Start of the time range in milliseconds, inclusive.
    pub start_ms: i64,
    /// End of the time range in milliseconds, inclusive.
    pub end_ms: i64,
    /// If set, the log records that match this LogQL query are deleted instead of samples.
    pub log_query: Option<String>,
    /// If set, nothing is deleted: the traces that match this TraceQL query are pinned, which exempts them
    /// from sampling.
    pub pin_query: Option<String>,
    /// If not empty, all spans of these traces are erased and nothing else is deleted. The IDs are sorted.
    pub erased_traces: Vec<TraceId>,
    /// If set, the profiles of the selected series are deleted instead of samples.
    pub deletes_profiles: bool,
}

/// Format version of a sample deletion.
const SAMPLES_VERSION: u8 = 1;
/// Format version of a log deletion, which ends with the LogQL query.
const LOGS_VERSION: u8 = 2;
/// Format version of a trace pin, which ends with the TraceQL query. Version 3 is written only by data nodes,
/// for trace sampling.
const PINS_VERSION: u8 = 4;
/// Format version of a trace erasure, which consists only of the trace IDs.
const ERASURE_VERSION: u8 = 5;
/// Format version of a profile deletion.
const PROFILES_VERSION: u8 = 6;
const MATCH_OPS: [MatchOp; 4] = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];

impl DeletionSpec {
    /// Maximum encoded size.
    pub const MAX_BYTES: usize = 64 << 10;

    /// Returns the deletion of all signals of an archive. It frees the storage without hiding the data, so the
    /// archive must not be read or written again.
    #[must_use]
    pub fn whole_archive() -> Self {
        Self { start_ms: i64::MIN, end_ms: i64::MAX, ..Self::default() }
    }

    /// Returns whether this is [`DeletionSpec::whole_archive`].
    #[must_use]
    pub fn is_whole_archive(&self) -> bool {
        (self.start_ms, self.end_ms) == (i64::MIN, i64::MAX)
            && self.selectors.is_empty()
            && self.log_query.is_none()
            && self.pin_query.is_none()
            && !self.is_erasure()
    }

    /// Returns the erasure of all spans of the given traces, or `None` if there are no traces.
    #[must_use]
    pub fn erasure(mut traces: Vec<TraceId>) -> Option<Self> {
        traces.sort_unstable();
        let erasure = Self { start_ms: i64::MIN, end_ms: i64::MAX, erased_traces: traces, ..Self::default() };
        erasure.is_erasure().then_some(erasure)
    }

    /// Returns whether this is a [`DeletionSpec::erasure`].
    #[must_use]
    pub fn is_erasure(&self) -> bool {
        !self.erased_traces.is_empty()
    }

    /// Returns whether `labels` match any selector.
    #[must_use]
    pub fn matches(&self, labels: &Labels) -> bool {
        let is_match = |matcher: &Matcher| matcher.matches(labels.get(&matcher.name).unwrap_or(""));
        self.selectors.iter().any(|selector| selector.iter().all(is_match))
    }

    /// Appends the encoded deletion to `out`.
    pub fn encode(&self, out: &mut Writer<'_>) {
        if self.is_erasure() {
            out.u8(ERASURE_VERSION);
            out.u64(self.erased_traces.len() as u64);
            self.erased_traces.iter().for_each(|id| out.raw(&id.0));
            return;
        }

        out.u8(match (&self.log_query, &self.pin_query) {
            (Some(_), _) => LOGS_VERSION,
            (None, Some(_)) => PINS_VERSION,
            (None, None) if self.deletes_profiles => PROFILES_VERSION,
            (None, None) => SAMPLES_VERSION,
        });
        out.i64(self.start_ms);
        out.i64(self.end_ms);
        out.u64(self.selectors.len() as u64);
        for selector in &self.selectors {
            out.u64(selector.len() as u64);
            for matcher in selector {
                out.str(&matcher.name);
                out.u8(MATCH_OPS.iter().position(|op| *op == matcher.op).unwrap_or(0) as u8);
                out.str(&matcher.value);
            }
        }
        if let Some(query) = self.log_query.as_ref().or(self.pin_query.as_ref()) {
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
        if version == ERASURE_VERSION {
            let count = input.count(size_of::<TraceId>())?;
            let (ids, _) = input.raw(count * size_of::<TraceId>())?.as_chunks::<16>();
            let erasure = Self::erasure(ids.iter().copied().map(TraceId).collect());
            return erasure.ok_or(CodecError::Invalid("erasure has no trace IDs"));
        }

        if ![SAMPLES_VERSION, LOGS_VERSION, PINS_VERSION, PROFILES_VERSION].contains(&version) {
            return Err(CodecError::Invalid(
                "unsupported deletion version; a newer release may have written it",
            ));
        }
        let (start_ms, end_ms) = (input.i64()?, input.i64()?);
        let mut selectors = Vec::new();
        for _ in 0..input.count(1)? {
            let mut selector = Vec::new();
            for _ in 0..input.count(3)? {
                let name = input.str()?;
                let op = MATCH_OPS.get(usize::from(input.u8()?)).copied();
                let op = op.ok_or(CodecError::Invalid("unknown matcher operator"))?;
                let matcher = Matcher::new(name, op, input.str()?);
                selector
                    .push(matcher.map_err(|_| CodecError::Invalid("invalid regular expression in matcher"))?);
            }
            selectors.push(selector);
        }
        let deletes_profiles = version == PROFILES_VERSION;
        let query =
            if version == SAMPLES_VERSION || deletes_profiles { None } else { Some(input.str()?.to_owned()) };
        let (log_query, pin_query) = if version == PINS_VERSION { (None, query) } else { (query, None) };
        Ok(Self {
            selectors,
            start_ms,
            end_ms,
            log_query,
            pin_query,
            erased_traces: Vec::new(),
            deletes_profiles,
        })
    }
}

const SNAPSHOT_PREFIX: &str = "snapshot:";
const INCIDENT_PREFIX: &str = "incident:";

/// The data that a client has deleted.
#[derive(Clone, Debug)]
pub enum DeletionTarget {
    /// Samples, log records, profiles or traces.
    Records(DeletionSpec),
    /// The snapshot with this ID. Unlike its name, the ID never changes and is never reused.
    Snapshot(String),
    /// The incident with this ID.
    Incident(String),
}

/// A delete or erasure that a client has requested, as backups store it. The order is chronological.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RecordedDeletion {
    /// The time of the request in Unix milliseconds.
    pub time_ms: i64,
    /// The name of the tenant.
    pub tenant: String,
    /// The [`DeletionTarget`]: an encoded [`DeletionSpec`] in hex, `snapshot:ID` or `incident:ID`.
    pub spec: String,
}

impl RecordedDeletion {
    /// Creates the record of a request.
    #[must_use]
    pub fn new(time_ms: i64, tenant: &Tenant, target: &DeletionTarget) -> Self {
        let spec = match target {
            DeletionTarget::Records(deletion) => {
                let mut bytes = Vec::new();
                deletion.encode(&mut Writer::new(&mut bytes));
                hex::encode(bytes)
            }
            DeletionTarget::Snapshot(id) => format!("{SNAPSHOT_PREFIX}{id}"),
            DeletionTarget::Incident(id) => format!("{INCIDENT_PREFIX}{id}"),
        };
        Self { time_ms, tenant: tenant.as_str().to_owned(), spec }
    }

    /// Returns the data that the request has deleted.
    ///
    /// # Errors
    /// Same as [`DeletionSpec::decode`].
    pub fn decode_target(&self) -> Result<DeletionTarget, CodecError> {
        if let Some(id) = self.spec.strip_prefix(SNAPSHOT_PREFIX) {
            return Ok(DeletionTarget::Snapshot(id.to_owned()));
        }
        if let Some(id) = self.spec.strip_prefix(INCIDENT_PREFIX) {
            return Ok(DeletionTarget::Incident(id.to_owned()));
        }

        let bytes = hex::decode(&self.spec).map_err(|_| CodecError::Invalid("deletion is not in hex"))?;
        DeletionSpec::decode(&mut Reader::new(&bytes)).map(DeletionTarget::Records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> DeletionSpec {
        let matcher = |name: &str, op, value: &str| Matcher::new(name, op, value).unwrap();
        let selectors = vec![
            vec![matcher("job", MatchOp::Equal, "a"), matcher("code", MatchOp::NotRegex, "2..")],
            vec![matcher("__name__", MatchOp::Regex, "up|down"), matcher("x", MatchOp::NotEqual, "")],
        ];
        DeletionSpec { selectors, start_ms: -5, end_ms: 1_700_000_000_000, ..DeletionSpec::default() }
    }

    fn encode(deletion: &DeletionSpec) -> Vec<u8> {
        let mut bytes = Vec::new();
        deletion.encode(&mut Writer::new(&mut bytes));
        bytes
    }

    #[test]
    fn deletion_round_trips() {
        let bytes = encode(&example());
        let mut input = Reader::new(&bytes);
        let decoded = DeletionSpec::decode(&mut input).unwrap();
        assert!(input.is_empty());
        assert_eq!(
            (decoded.start_ms, decoded.end_ms, encode(&decoded)),
            (-5, 1_700_000_000_000, bytes.clone())
        );
        for (labels, expected) in [
            (Labels::from_pairs([("job", "a"), ("code", "500")]), true),
            (Labels::from_pairs([("job", "a"), ("code", "200")]), false),
            (Labels::from_pairs([("__name__", "up"), ("x", "1")]), true),
            (Labels::from_pairs([("__name__", "up")]), false),
        ] {
            assert_eq!(decoded.matches(&labels), expected, "{labels}");
        }
    }

    #[test]
    fn log_and_pin_queries_round_trip() {
        let query = r#"{job="a"} |= "secret""#;
        let deletion = DeletionSpec { log_query: Some(query.to_owned()), ..example() };
        let decoded = DeletionSpec::decode(&mut Reader::new(&encode(&deletion))).unwrap();
        assert_eq!((decoded.log_query.as_deref(), decoded.pin_query), (Some(query), None));
        let pin_query = DeletionSpec { pin_query: Some(query.to_owned()), ..example() };
        let decoded = DeletionSpec::decode(&mut Reader::new(&encode(&pin_query))).unwrap();
        assert_eq!((decoded.log_query, decoded.pin_query.as_deref()), (None, Some(query)));
    }

    #[test]
    fn archive_deletion_round_trips() {
        let bytes = encode(&DeletionSpec::whole_archive());
        assert!(DeletionSpec::decode(&mut Reader::new(&bytes)).unwrap().is_whole_archive());
        assert!(!DeletionSpec { start_ms: i64::MIN, end_ms: i64::MAX, ..example() }.is_whole_archive());
    }

    #[test]
    fn erasure_round_trips_and_is_never_an_archive_deletion() {
        let ids = [TraceId([1; 16]), TraceId([2; 16])];
        let bytes = encode(&DeletionSpec::erasure(vec![ids[1], ids[0]]).unwrap());
        let decoded = DeletionSpec::decode(&mut Reader::new(&bytes)).unwrap();

        assert_eq!(decoded.erased_traces, ids);
        assert!(!decoded.is_whole_archive());
        assert!(DeletionSpec::decode(&mut Reader::new(&[ERASURE_VERSION, 0])).is_err());
    }

    #[test]
    fn rejects_truncation_and_survives_corruption() {
        let bytes = encode(&DeletionSpec { log_query: Some("{}".to_owned()), ..example() });
        for offset in 0..bytes.len() {
            assert!(
                DeletionSpec::decode(&mut Reader::new(&bytes[..offset])).is_err(),
                "truncated to {offset} bytes"
            );
            for bits in [1, 0x80, 0xff] {
                let mut corrupt = bytes.clone();
                corrupt[offset] ^= bits;
                let _ = DeletionSpec::decode(&mut Reader::new(&corrupt));
            }
        }
    }
}
