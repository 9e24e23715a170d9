//! The signals, and what the store asks of each of them: to put records of entries into memory, to write them out, to
//! merge what is written, and to check it. A signal has a folder beside `metrics/`, `traces/` and `logs/` and its rows
//! here; retention, snapshots, the log and everything else work for all of them alike.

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

/// A signal, by its place in the tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Metrics,
    Traces,
    Logs,
}

/// All signals, in the order of [`Signal`], which is also that of their counts on disk.
pub(crate) const SIGNALS: [(Signal, &dyn Stored); 3] =
    [(Signal::Metrics, &Metrics), (Signal::Traces, &Traces), (Signal::Logs, &Logs)];

/// Signals of which each record stands for itself, in the order of their sections in an entry. Samples need the series of
/// their shard, and come before them.
pub(crate) const EVENTS: [(Signal, &dyn Events); 2] = [(Signal::Traces, &Traces), (Signal::Logs, &Logs)];

/// What a memtable has of each signal.
#[derive(Clone, Default)]
pub(crate) struct Tables {
    pub(crate) metrics: metrics::Table,
    pub(crate) traces: traces::Table,
    pub(crate) logs: logs::Table,
}

impl Tables {
    /// An estimate of the memory that they take, in bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.metrics.bytes() + self.traces.bytes + self.logs.bytes
    }
}

/// What is asked of a signal whose records are written out.
pub(crate) trait Stored: Sync {
    /// What its records are called.
    fn records(&self) -> &'static str;

    /// Notes what the numbers in a memtable stand for. The shard is locked meanwhile.
    fn name(&self, tables: &Tables, registry: &Registry, names: &mut Names);

    /// Writes what a shard has in memory of one window and retention class. Answers how many records there are.
    ///
    /// # Errors
    /// [`Error`] where something cannot be encoded.
    fn flush(&self, job: &Job, to: &mut Writer) -> Result<u64, Error>;

    /// Writes what several generations have of a tenant into one. Answers how many records there are, or `None` where
    /// they are taken over as they lie, so that there are as many as before.
    ///
    /// # Errors
    /// [`Error`] where stored data is damaged, the disk fails, or the merge is to stop.
    fn merge(
        &self,
        of: &ShardSources,
        tenant: &Tenant,
        to: &mut Builder<'_, '_>,
    ) -> Result<Option<u64>, Error>;

    /// Reads everything that a generation has of a tenant, and compares what says the same thing twice. Answers how many
    /// records there are.
    ///
    /// # Errors
    /// [`Error`] where something is damaged.
    fn check(&self, of: &StoredTenant<'_>, looked: &mut Looked) -> Result<u64, Error>;
}

/// What is asked of a signal whose records come in a section of their own in an entry.
pub(crate) trait Events: Sync {
    /// Takes its records out of a batch, counts what is accepted and refused, and answers the section; empty for none.
    ///
    /// # Errors
    /// [`Error::Invalid`] where the batch is malformed; nothing was noted then.
    fn validate<'a>(
        &self,
        batch: &mut BatchView<'a>,
        repeats: &mut TenantRepeats<'_>,
        rules: Rules,
        counts: &mut Counts,
    ) -> Result<Pieces<'a>, Error>;

    /// Puts the records of a section into memory.
    ///
    /// # Errors
    /// [`Error`] where the section is damaged.
    fn apply(&self, section: &[u8], to: &mut Arrival<'_>) -> Result<(), Error>;
}

/// How many records of each signal there are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Records([u64; SIGNALS.len()]);

impl Records {
    /// One number for each signal.
    #[cfg(test)]
    pub(crate) fn new(counts: [u64; SIGNALS.len()]) -> Self {
        Self(counts)
    }

    /// Reads the numbers of so many signals as they stand on disk: older builds knew fewer.
    pub(crate) fn read(input: &mut Reader<'_>, signals: usize) -> Result<Self, CodecError> {
        let mut counts = [0; SIGNALS.len()];
        counts.iter_mut().take(signals).try_for_each(|count| input.u64().map(|read| *count = read))?;
        Ok(Self(counts))
    }

    /// The counts in the order of [`SIGNALS`].
    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> + '_ {
        self.0.iter().copied()
    }

    /// How many there are of all signals together.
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

/// For people: "7 samples, 0 spans and 2 log records".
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
