//! The signals (metrics, traces and logs) and the operations that each must implement: applying entries,
//! flushing, compaction and integrity checks.
//!
//! Each signal has its own directory and is listed in the tables here. The WAL, retention, snapshots and the
//! rest of the store treat all signals identically.

use std::fmt;
use std::iter::Sum;
use std::ops::{Index, IndexMut};

use tricord_model::codec::{CodecError, Reader};
use tricord_model::{BatchView, Tenant};

use crate::logs::{self, Logs, TenantRepeats};
use crate::metrics::registry::Registry;
use crate::metrics::{self, Metrics};
use crate::recovery::check::{Looked, StoredTenant};
use crate::shard::{Arrival, Pieces, Rules};
use crate::traces::{self, Traces};
use crate::window::compact::{Builder, ShardSources};
use crate::window::flush::{Job, Names, Writer};
use crate::{Counts, Error};

/// A signal. Its discriminant is its index in [`SIGNALS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Metrics,
    Traces,
    Logs,
}

/// All signals, in the order of [`Signal`]. Their record counts on disk have the same order.
pub(crate) const SIGNALS: [(Signal, &dyn Stored); 3] =
    [(Signal::Metrics, &Metrics), (Signal::Traces, &Traces), (Signal::Logs, &Logs)];

/// The signals with self-contained records, in the order of their sections in an entry. Samples are not
/// self-contained, because they refer to the shard's series, and precede these sections.
pub(crate) const EVENTS: [(Signal, &dyn Events); 2] = [(Signal::Traces, &Traces), (Signal::Logs, &Logs)];

/// The tables of one memtable, one per signal.
#[derive(Clone, Default)]
pub(crate) struct Tables {
    pub(crate) metrics: metrics::Table,
    pub(crate) traces: traces::Table,
    pub(crate) logs: logs::Table,
}

impl Tables {
    /// Returns the estimated memory usage in bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.metrics.bytes() + self.traces.bytes + self.logs.bytes
    }
}

/// The on-disk operations of a signal.
pub(crate) trait Stored: Sync {
    /// Returns the plural noun for this signal's records, such as "samples".
    fn records(&self) -> &'static str;

    /// Copies into `names` the tenant names and labels for the IDs that a memtable uses. The shard is locked
    /// during this call.
    fn name(&self, tables: &Tables, registry: &Registry, names: &mut Names);

    /// Writes a shard's memtable data for one window and retention class. Returns the number of records.
    ///
    /// # Errors
    /// [`Error`] if encoding fails.
    fn flush(&self, job: &Job, to: &mut Writer) -> Result<u64, Error>;

    /// Compacts a tenant's data from several generations into one. Returns the number of records, or `None`
    /// if they were copied unchanged and the count is therefore the same.
    ///
    /// # Errors
    /// [`Error`] if stored data is corrupt, the disk fails, or the compaction is canceled.
    fn merge(
        &self,
        of: &ShardSources,
        tenant: &Tenant,
        to: &mut Builder<'_, '_>,
    ) -> Result<Option<u64>, Error>;

    /// Reads all of a tenant's data in a generation and cross-checks redundant information. Returns the
    /// number of records.
    ///
    /// # Errors
    /// [`Error`] if the data is corrupt.
    fn check(&self, of: &StoredTenant<'_>, looked: &mut Looked) -> Result<u64, Error>;
}

/// The write path of a signal whose records have their own section in a WAL entry.
pub(crate) trait Events: Sync {
    /// Takes this signal's records from a batch, counts the accepted and rejected records, and returns the
    /// entry section, which may be empty.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the batch is malformed. Nothing is recorded in that case.
    fn validate<'a>(
        &self,
        batch: &mut BatchView<'a>,
        repeats: &mut TenantRepeats<'_>,
        rules: Rules,
        counts: &mut Counts,
    ) -> Result<Pieces<'a>, Error>;

    /// Adds the records of a section to the memtables.
    ///
    /// # Errors
    /// [`Error`] if the section is corrupt.
    fn apply(&self, section: &[u8], to: &mut Arrival<'_>) -> Result<(), Error>;
}

/// The number of records of each signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Records([u64; SIGNALS.len()]);

impl Records {
    #[cfg(test)]
    pub(crate) fn new(counts: [u64; SIGNALS.len()]) -> Self {
        Self(counts)
    }

    /// Decodes the counts of the first `signal_count` signals. Older versions wrote fewer signals.
    pub(crate) fn read(input: &mut Reader<'_>, signals: usize) -> Result<Self, CodecError> {
        let mut counts = [0; SIGNALS.len()];
        counts.iter_mut().take(signals).try_for_each(|count| input.u64().map(|read| *count = read))?;
        Ok(Self(counts))
    }

    /// Iterates over the counts in the order of [`SIGNALS`].
    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> + '_ {
        self.0.iter().copied()
    }

    /// Returns the sum over all signals.
    pub(crate) fn total(&self) -> u64 {
        self.iter().fold(0, u64::saturating_add)
    }
}

impl Index<Signal> for Records {
    type Output = u64;

    fn index(&self, signal: Signal) -> &u64 {
        &self.0[signal as usize]
    }
}

impl IndexMut<Signal> for Records {
    fn index_mut(&mut self, signal: Signal) -> &mut u64 {
        &mut self.0[signal as usize]
    }
}

impl Sum for Records {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, one| Self(std::array::from_fn(|at| sum.0[at] + one.0[at])))
    }
}

/// Formats the counts as, for example, "7 samples, 0 spans and 2 log records".
impl fmt::Display for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (count, (_, signal))) in self.iter().zip(SIGNALS).enumerate() {
            let before = match at {
                0 => "",
                _ if at + 1 == SIGNALS.len() => " and ",
                _ => ", ",
            };
            write!(f, "{before}{count} {}", signal.records())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_stand_where_their_numbers_say() {
        for (at, (signal, _)) in SIGNALS.into_iter().enumerate() {
            assert_eq!(signal as usize, at);
        }
        assert_eq!(Records::new([7, 1, 2]).to_string(), "7 samples, 1 spans and 2 log records");
    }
}
