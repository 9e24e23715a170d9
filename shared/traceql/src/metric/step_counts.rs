//! The span counts of one series.

use tricord_model::allocation;
use tricord_model::codec::{CodecError, Reader, Writer};

/// A sparse list becomes dense when it has more entries than the number of steps divided by this value. It
/// therefore never needs more memory than the dense form.
const MAX_SPARSE_DIVISOR: usize = 4;

/// One count per step.
///
/// Each batch of shards has its own counts for every group and bucket, and most of them are 0. The counts
/// start out sparse, so that creating and merging them does not take time for each step.
#[derive(Clone, Debug)]
pub(super) enum StepCounts {
    /// The entries are `(step, count)`, in any order. A step may occur more than once.
    Sparse {
        points: usize,
        entries: Vec<(usize, u64)>,
    },
    Dense(Vec<u64>),
}

impl StepCounts {
    pub(super) fn new(points: usize) -> Self {
        if points < MAX_SPARSE_DIVISOR {
            Self::Dense(vec![0; points])
        } else {
            Self::Sparse { points, entries: Vec::new() }
        }
    }

    /// Returns the number of steps.
    pub(super) fn points(&self) -> usize {
        match self {
            Self::Sparse { points, .. } => *points,
            Self::Dense(counts) => counts.len(),
        }
    }

    /// Adds `count` to a step, which must be less than [`StepCounts::points`].
    #[inline]
    pub(super) fn add(&mut self, step: usize, count: u64) {
        match self {
            Self::Dense(counts) => counts[step] = counts[step].saturating_add(count),
            Self::Sparse { points, entries } => {
                match entries.last_mut() {
                    Some(last) if last.0 == step => last.1 = last.1.saturating_add(count),
                    _ => entries.push((step, count)),
                }
                if entries.len() > *points / MAX_SPARSE_DIVISOR {
                    *self = Self::Dense(to_dense(*points, entries));
                }
            }
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        if let (Self::Dense(counts), Self::Dense(others)) = (&mut *self, other) {
            counts.iter_mut().zip(others).for_each(|(count, other)| *count = count.saturating_add(*other));
            return;
        }
        let points = self.points();
        other.entries().filter(|(step, _)| *step < points).for_each(|(step, count)| self.add(step, count));
    }

    /// Iterates over the steps with their nonzero counts, in any order. A step may occur more than once.
    pub(super) fn entries(&self) -> impl Iterator<Item = (usize, u64)> {
        let (sparse, dense): (&[(usize, u64)], &[u64]) = match self {
            Self::Sparse { entries, .. } => (entries.as_slice(), &[][..]),
            Self::Dense(counts) => (&[][..], counts.as_slice()),
        };
        sparse.iter().copied().chain(dense.iter().copied().enumerate()).filter(|(_, count)| *count > 0)
    }

    /// Returns the steps with a nonzero count in ascending order, each once.
    pub(super) fn sorted_entries(&self) -> Vec<(usize, u64)> {
        let mut entries: Vec<(usize, u64)> = self.entries().collect();
        entries.sort_unstable_by_key(|(step, _)| *step);
        entries.dedup_by(|entry, previous| {
            let is_same_step = entry.0 == previous.0;
            if is_same_step {
                previous.1 = previous.1.saturating_add(entry.1);
            }
            is_same_step
        });
        entries
    }

    /// Returns the sum of all steps.
    pub(super) fn total(&self) -> u64 {
        self.entries().map(|(_, count)| count).fold(0, u64::saturating_add)
    }

    pub(super) fn into_dense(self) -> Vec<u64> {
        match self {
            Self::Sparse { points, entries } => to_dense(points, &entries),
            Self::Dense(counts) => counts,
        }
    }

    /// Writes one varint per step.
    pub(super) fn encode(&self, out: &mut Writer<'_>) {
        if let Self::Dense(counts) = self {
            counts.iter().for_each(|count| out.u64(*count));
            return;
        }
        let mut next_step = 0;
        for (step, count) in self.sorted_entries() {
            write_zeros(out, step - next_step);
            out.u64(count);
            next_step = step + 1;
        }
        write_zeros(out, self.points() - next_step);
    }

    pub(super) fn decode(input: &mut Reader<'_>, points: usize) -> Result<Self, CodecError> {
        let (mut counts, mut step) = (Self::new(points), 0);
        while step < points {
            let zeros = input.rest().iter().take(points - step).take_while(|byte| **byte == 0).count();
            input.raw(zeros)?;
            step += zeros;
            if step < points {
                counts.add(step, input.u64()?);
                step += 1;
            }
        }
        Ok(counts)
    }
}

impl PartialEq for StepCounts {
    fn eq(&self, other: &Self) -> bool {
        self.points() == other.points() && self.sorted_entries() == other.sorted_entries()
    }
}

fn to_dense(points: usize, entries: &[(usize, u64)]) -> Vec<u64> {
    let mut counts = allocation::charged_vec(0u64, points);
    for (step, count) in entries {
        counts[*step] = counts[*step].saturating_add(*count);
    }
    counts
}

/// Writes `count` varints with the value 0, each of which is one zero byte.
fn write_zeros(out: &mut Writer<'_>, count: usize) {
    const ZEROS: [u8; 256] = [0; 256];
    for start in (0..count).step_by(ZEROS.len()) {
        out.raw(&ZEROS[..ZEROS.len().min(count - start)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POINTS: usize = 1000;

    /// Returns counts with `len` unordered entries, and the same counts as a plain vector.
    fn build(len: usize) -> (StepCounts, Vec<u64>) {
        let (mut counts, mut plain) = (StepCounts::new(POINTS), vec![0u64; POINTS]);
        for index in 0..len {
            let (step, count) = ((index % 40 * 577 + index / 100) % POINTS, index as u64 % 5 * 100);
            counts.add(step, count);
            plain[step] += count;
        }
        (counts, plain)
    }

    #[test]
    fn sparse_and_dense_counts_merge_and_encode_like_a_vector() {
        assert!(matches!(build(90).0, StepCounts::Sparse { .. }));
        assert!(matches!(build(3000).0, StepCounts::Dense(_)));
        for left in [0, 2, 90, 240, 3000] {
            for right in [0, 90, 3000] {
                let ((mut counts, mut plain), (other, other_plain)) = (build(left), build(right));
                counts.merge(&other);
                plain.iter_mut().zip(other_plain).for_each(|(count, other)| *count += other);
                let (mut bytes, mut expected) = (Vec::new(), Vec::new());
                counts.encode(&mut Writer::new(&mut bytes));
                plain.iter().for_each(|count| Writer::new(&mut expected).u64(*count));
                assert_eq!(bytes, expected, "{left} + {right}");
                assert!(StepCounts::decode(&mut Reader::new(&bytes[..bytes.len() - 1]), POINTS).is_err());
                // The zero bytes that follow belong to the next field.
                bytes.extend_from_slice(&[0, 0]);
                let mut input = Reader::new(&bytes);
                assert_eq!(StepCounts::decode(&mut input, POINTS).unwrap(), counts);
                assert_eq!(input.rest().len(), 2);
                assert_eq!(counts.total(), plain.iter().sum::<u64>());
                assert_eq!(counts.into_dense(), plain);
            }
        }
    }
}
