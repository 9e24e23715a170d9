//! Converts meters to metrics. The protocol does not distinguish counters from gauges, so every single value
//! becomes a gauge with an unchanged name.

use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, Histogram, HistogramDataPoint, Metric,
};
use tricord_ingest_types::{DecodeBudget, Error};
use tricord_model::protobuf::for_each_message;

use super::ITEM_BYTES;
use super::instance::ServiceInstance;
use super::tags::TagList;
use crate::agent_message::{Message, gauge, number_point, skip_invalid, to_nanos};
use crate::otlp_builder::OtlpBuilder;

/// Estimated memory of a bucket during the conversion.
const BUCKET_BYTES: usize = 64;

/// Decodes one stream of meters. A meter without a service, instance or time has those of the previous meter.
#[derive(Clone, Debug)]
pub struct MeterDecoder {
    sender: ServiceInstance,
    time_ms: i64,
}

impl MeterDecoder {
    /// Creates a decoder that uses `now_ms` until a meter has a time.
    #[must_use]
    pub fn new(now_ms: i64) -> Self {
        Self { sender: ServiceInstance::default(), time_ms: now_ms }
    }

    /// Decodes the next `MeterData` of the stream.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the message is malformed, or [`Error::TooLarge`] if it exceeds the budget.
    pub fn decode(&mut self, encoded: &[u8], out: &mut OtlpBuilder) -> Result<(), Error> {
        out.budget.charge(ITEM_BYTES)?;
        let message = Message::parse(encoded)?;
        self.sender.update(ServiceInstance::read(&message, 3));
        if message.int64(5) > 0 {
            self.time_ms = message.int64(5);
        }

        let is_histogram = message.has(2);
        let meter = message.nested(if is_histogram { 2 } else { 1 })?;
        let attributes = TagList::read(&meter, 2, &[], &mut out.budget)?.into_attributes();
        let data = if is_histogram {
            let buckets = convert_buckets(&meter, &mut out.budget)?;
            Data::Histogram(Histogram {
                data_points: vec![HistogramDataPoint {
                    attributes,
                    time_unix_nano: to_nanos(self.time_ms),
                    ..buckets
                }],
                aggregation_temporality: AggregationTemporality::Cumulative.into(),
            })
        } else {
            gauge(number_point(attributes, self.time_ms, meter.double(3)))
        };

        let metric = Metric { name: meter.text(1).into_owned(), data: Some(data), ..Metric::default() };
        out.add_metrics(self.sender.resource()?, vec![metric])
    }

    /// Decodes the next `MeterDataCollection` of the stream, and counts its invalid meters as rejected.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the list is malformed, or [`Error::TooLarge`] if it exceeds the budget.
    pub fn decode_collection(&mut self, encoded: &[u8], out: &mut OtlpBuilder) -> Result<(), Error> {
        for_each_message(encoded, 1, |meter| {
            if skip_invalid(self.decode(meter, out), &mut out.rejected)?.is_none() {
                out.rejected.samples += 1;
            }
            Ok(())
        })
    }
}

/// Converts lower bounds to upper bounds. If the lowest bound is finite, it ends an empty bucket, so that
/// quantiles are not interpolated below it.
fn convert_buckets(histogram: &Message<'_>, budget: &mut DecodeBudget) -> Result<HistogramDataPoint, Error> {
    let mut buckets: Vec<(f64, u64)> = Vec::new();
    for bucket in histogram.repeated(3) {
        let bucket = bucket?;
        budget.charge(BUCKET_BYTES)?;
        let lower_bound = if bucket.int64(3) != 0 { f64::NEG_INFINITY } else { bucket.double(1) };
        let count = bucket.int64(2);
        if lower_bound.is_nan() || count < 0 {
            let name = histogram.text(1);
            return Err(Error::Invalid(format!(
                "meter {name:.100} has an invalid bucket with bound {lower_bound} and count {count}"
            )));
        }
        buckets.push((lower_bound, count.cast_unsigned()));
    }
    buckets.sort_by(|left, right| left.0.total_cmp(&right.0));

    let mut point = HistogramDataPoint::default();
    let mut bucket_count = 0u64;
    for (lower_bound, count) in buckets {
        if lower_bound.is_finite() && point.explicit_bounds.last() != Some(&lower_bound) {
            point.explicit_bounds.push(lower_bound);
            point.bucket_counts.push(std::mem::take(&mut bucket_count));
        }
        bucket_count = bucket_count.saturating_add(count);
        point.count = point.count.saturating_add(count);
    }

    point.bucket_counts.push(bucket_count);
    Ok(point)
}
