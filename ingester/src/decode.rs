//! From bodies to batches: remote write 1.0 and 2.0, OTLP, the Prometheus text format, Zipkin's spans, and the protocols
//! of logs.
//!
//! Everything here is a function of its input: no clock, no I/O. What is valid in a request is kept, what is not is
//! counted with the first reasons for people to read. Decompression and transport are `receive`'s.

pub mod histogram;
pub(crate) mod json;
pub mod labels;
pub mod logs;
pub mod otlp;
pub mod remote_write;
pub mod remote_write_v2;
pub(crate) mod sent;
pub mod text;
pub mod zipkin;

use tricord_model::{Batch, Labels, MetricMetadata, SeriesBatch, SeriesData};

use crate::error::Error;
pub use crate::outcome::Rejected;

/// Where decoded data goes: into memory, or straight into what is sent to the shards.
pub trait Sink {
    /// Takes a series. Its labels ascend strictly by name, have values, and a metric name is among them. `sent` is what
    /// the sender wrote of them, where [`tricord_model::read_sent_labels`] may read it.
    fn series(&mut self, labels: &[(&str, &str)], sent: Option<&[u8]>, data: &SeriesData<'_>);
    /// Takes a series by what the sender wrote of its labels, if that is remembered; answers whether it was taken.
    fn recall(&mut self, _sent: &[u8], _data: &SeriesData<'_>) -> bool {
        false
    }
    /// Says whether the series that follow are only sides of a data point that another series stands for, such as the
    /// buckets of a histogram: what is refused of them does not count as a point.
    fn sides(&mut self, _follow: bool) {}
    /// Takes the metadata of a metric family.
    fn metadata(&mut self, family: String, metadata: MetricMetadata);
    /// Where what is not valid is counted.
    fn rejected(&mut self) -> &mut Rejected;
}

/// A decoded request of one tenant.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Decoded {
    /// What is valid.
    pub batch: Batch,
    /// What is not.
    pub rejected: Rejected,
}

impl Sink for Decoded {
    fn series(&mut self, labels: &[(&str, &str)], _sent: Option<&[u8]>, data: &SeriesData<'_>) {
        self.batch.series.push(SeriesBatch {
            labels: Labels::from_pairs(labels.iter().copied()),
            samples: data.samples.to_vec(),
            exemplars: data.exemplars.to_vec(),
            delta: data.delta,
        });
    }

    fn metadata(&mut self, family: String, metadata: MetricMetadata) {
        self.batch.metadata.push((family, metadata));
    }

    fn rejected(&mut self) -> &mut Rejected {
        &mut self.rejected
    }
}

/// How much memory a request may take once decoded: an encoder that repeats two-byte messages is stopped here.
#[derive(Debug, Clone, Copy)]
pub struct Allowance {
    left: usize,
    limit: usize,
}

impl Allowance {
    /// An allowance of so many bytes.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self { left: limit, limit }
    }

    /// Takes some of it.
    ///
    /// # Errors
    /// [`Error::TooLarge`] when not enough is left.
    pub fn charge(&mut self, bytes: usize) -> Result<(), Error> {
        match self.left.checked_sub(bytes) {
            Some(left) => {
                self.left = left;
                Ok(())
            }
            None => Err(Error::TooLarge(format!(
                "request holds more than {} MiB once decoded: send smaller requests",
                self.limit >> 20
            ))),
        }
    }

    /// Charges for the items (labels, tags, list elements) of one line or span before they are built. An item of a few
    /// bytes takes far more as a struct. Small inputs cannot expand by much, so `count_items` is not called for them.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the remaining allowance is too small.
    pub fn charge_items(
        &mut self,
        input_bytes: usize,
        count_items: impl FnOnce() -> usize,
    ) -> Result<(), Error> {
        const MIN_INPUT_BYTES: usize = 64 << 10;
        const ITEM_BYTES: usize = 256;
        if input_bytes < MIN_INPUT_BYTES {
            Ok(())
        } else {
            self.charge(count_items().saturating_mul(ITEM_BYTES))
        }
    }

    /// How many bytes are taken.
    #[must_use]
    pub fn used(&self) -> usize {
        self.limit - self.left
    }
}

#[cfg(test)]
pub(crate) mod oracle;
#[cfg(test)]
pub(crate) mod tests;
