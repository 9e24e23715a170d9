//! Expiry entries: the WAL entries with which a shard's primary permits the deletion of old data.
//!
//! Retention, log retention rules and downsampling remove only what the shard's latest committed entry permits, so
//! the settings and the clock of one replica cannot delete data. Queries hide expired data independently.

mod decision;

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::Seq;
use tricord_model::codec::{Reader, Writer};

use self::decision::{Cutoff, PendingCutoff};
pub use self::decision::{ExpiryAges, ExpiryDecision, ExpiryTarget};
use crate::Error;

/// The first payload byte of an expiry entry.
const EXPIRY_ENTRY_TAG: u8 = 8;

/// A decision and the sequence number of its entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExpiryEntry {
    pub(crate) seq: Seq,
    pub(crate) decision: Arc<ExpiryDecision>,
}

/// Returns whether a WAL payload is an expiry entry.
pub(crate) fn is_expiry_entry(payload: &[u8]) -> bool {
    payload.first() == Some(&EXPIRY_ENTRY_TAG)
}

pub(crate) fn encode(decision: &ExpiryDecision, out: &mut Writer<'_>) {
    out.u8(EXPIRY_ENTRY_TAG);
    out.u64(decision.cutoffs.len() as u64);

    for (target, cutoff) in &decision.cutoffs {
        let (kind, name) = match target {
            ExpiryTarget::Clock => (0, ""),
            ExpiryTarget::TraceSampling => (1, decision.sampling_rules.as_str()),
            ExpiryTarget::Class(name) => (2, name.as_str()),
            ExpiryTarget::LogRule(rule) => (3, rule.as_str()),
            ExpiryTarget::DownsamplingRule(rule) => (4, rule.as_str()),
            ExpiryTarget::Size(limit) => (5, limit.as_str()),
        };
        out.u8(kind);
        out.str(name);
        out.i64(cutoff.age_ms);
        out.i64(cutoff.before_ms);

        out.u8(u8::from(cutoff.pending.is_some()));
        if let Some(pending) = cutoff.pending {
            out.i64(pending.before_ms);
            out.i64(pending.waited_ms);
        }
    }
}

impl ExpiryEntry {
    /// Decodes the payload of entry `seq`.
    pub(crate) fn decode(payload: &[u8], seq: Seq) -> Result<Self, Error> {
        let input = &mut Reader::new(payload);
        if input.u8()? != EXPIRY_ENTRY_TAG {
            return Err(Error::corrupt("WAL entry is not an expiry entry"));
        }

        let mut cutoffs = BTreeMap::new();
        let mut sampling_rules = String::new();
        for _ in 0..input.count(5)? {
            let kind = input.u8()?;
            let name = input.str()?.to_owned();
            let target = match kind {
                0 => ExpiryTarget::Clock,
                1 => {
                    sampling_rules = name;
                    ExpiryTarget::TraceSampling
                }
                2 => ExpiryTarget::Class(name),
                3 => ExpiryTarget::LogRule(name),
                4 => ExpiryTarget::DownsamplingRule(name),
                5 => ExpiryTarget::Size(name),
                _ => return Err(Error::corrupt("expiry entry has an unknown target")),
            };

            let age_ms = input.i64()?;
            let before_ms = input.i64()?;
            let pending = match input.u8()? {
                0 => None,
                _ => Some(PendingCutoff { before_ms: input.i64()?, waited_ms: input.i64()? }),
            };
            cutoffs.insert(target, Cutoff { age_ms, before_ms, pending });
        }

        Ok(Self { seq, decision: Arc::new(ExpiryDecision { cutoffs, sampling_rules }) })
    }

    /// Encodes the entry's state row, after the version byte.
    pub(crate) fn encode_row(&self, out: &mut Writer<'_>) {
        out.u64(self.seq.0);
        encode(&self.decision, out);
    }

    /// Decodes the output of [`ExpiryEntry::encode_row`].
    pub(crate) fn decode_row(input: &mut Reader<'_>) -> Result<Self, Error> {
        let seq = Seq(input.u64()?);
        Self::decode(input.rest(), seq)
    }
}
