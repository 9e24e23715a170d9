//! The binary encoding of columns, which nodes exchange in partial results.

use std::sync::Arc;

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{FloatHistogram, Labels};

use crate::value::SeriesColumn;

impl SeriesColumn {
    /// Appends the column to `out`. Floats keep their exact bit patterns.
    pub fn encode(&self, out: &mut Writer<'_>) {
        self.labels.encode(out);
        out.u8(u8::from(self.drop_name));
        out.u64(self.floats.len() as u64);
        out.f64s(&self.floats);
        out.u64(self.histograms.len() as u64);
        for (step, histogram) in &self.histograms {
            out.u64(u64::from(*step));
            histogram.encode(out);
        }
    }

    /// Decodes the output of [`SeriesColumn::encode`].
    ///
    /// # Errors
    /// Returns a [`CodecError`] if the input is truncated, a histogram is malformed, or histogram steps are
    /// out of range or out of order.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let labels = Labels::decode(input)?;
        let drop_name = input.u8()? != 0;
        let steps = input.count(8)?;
        let floats = input.f64s(steps)?;
        let mut histograms: Vec<(u32, Arc<FloatHistogram>)> = Vec::new();
        for _ in 0..input.count(2)? {
            let step = input.u32()?;
            if step as usize >= steps || histograms.last().is_some_and(|(last, _)| *last >= step) {
                return Err(CodecError::Invalid("histogram steps are out of order or out of range"));
            }
            let histogram = FloatHistogram::decode(input)?;
            if !tricord_series::histogram::is_well_formed(&histogram) {
                return Err(CodecError::Invalid("histogram spans do not match its buckets"));
            }
            histograms.push((step, Arc::new(histogram)));
        }
        Ok(Self { labels, drop_name, floats, histograms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::ABSENT;

    #[test]
    fn column_round_trips() {
        let column = SeriesColumn {
            labels: Labels::from_pairs([("a", "b")]),
            drop_name: true,
            floats: vec![1.5, ABSENT, -0.0],
            histograms: vec![(1, Arc::new(FloatHistogram { count: 2.0, ..FloatHistogram::default() }))],
        };
        let mut bytes = Vec::new();
        column.encode(&mut Writer::new(&mut bytes));
        let decoded = SeriesColumn::decode(&mut Reader::new(&bytes)).unwrap();
        let bits =
            |column: &SeriesColumn| column.floats.iter().map(|value| value.to_bits()).collect::<Vec<_>>();
        assert_eq!(
            (bits(&decoded), &decoded.labels, &decoded.histograms),
            (bits(&column), &column.labels, &column.histograms)
        );
    }
}
