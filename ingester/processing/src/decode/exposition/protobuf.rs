//! Scans length-delimited `io.prometheus.client.MetricFamily` messages, and expands summaries and classic
//! histograms into their series.

use std::sync::Arc;

use tricord_model::protobuf::{ProtoFields, WireError, WireValue, messages};
use tricord_model::{CounterResetHint, Exemplar, MetricKind, MetricMetadata, SampleValue};

use super::series_text::SeriesTextBuilder;
use super::{ExposedSample, ExpositionOptions, ExpositionVisitor, native_histogram};
use crate::decode::labels::{build_labels, truncate_for_message};

/// Limits the memory for the labels of one exemplar. OpenMetrics allows only 128 characters.
const MAX_EXEMPLAR_BYTES: usize = 64 << 10;

/// Field numbers of repeated messages.
const FAMILY_METRICS: u32 = 4;
const LABELS: u32 = 1;
const QUANTILES: u32 = 3;
const BUCKETS: u32 = 3;
const NATIVE_EXEMPLARS: u32 = 16;

pub(super) fn scan(
    body: &[u8],
    options: &ExpositionOptions,
    now_ms: i64,
    visitor: &mut impl ExpositionVisitor,
) -> Result<(), String> {
    let mut scanner = FamilyScanner {
        options: *options,
        now_ms,
        visitor,
        family: &[],
        timestamp_ms: None,
        series: SeriesTextBuilder::default(),
    };

    let mut rest = body;
    while !rest.is_empty() {
        let mut prefix = ProtoFields(rest);
        let length = prefix.varint().ok().and_then(|length| usize::try_from(length).ok());
        let (family, remaining) = length
            .and_then(|length| prefix.0.split_at_checked(length))
            .ok_or("protobuf response is truncated")?;
        rest = remaining;

        scanner.family = &[];
        if let Err(reason) = scanner.scan_family(family) {
            let name = String::from_utf8_lossy(scanner.family);
            return Err(format!("metric family {:?}: {reason}", truncate_for_message(&name)));
        }
    }
    Ok(())
}

/// The last value of each field of a message up to field 7, which covers all singular fields read here.
struct MessageFields<'a>([Option<WireValue<'a>>; 8]);

impl<'a> MessageFields<'a> {
    /// Checks the framing of all fields, so the caller may then iterate over repeated fields with
    /// [`messages`].
    fn read(message: &'a [u8]) -> Result<Self, String> {
        let mut values = [None; 8];
        let mut fields = ProtoFields(message);
        while let Some((number, value)) = fields.try_next().map_err(describe)? {
            if let Some(slot) = values.get_mut(number as usize) {
                *slot = Some(value);
            }
        }
        Ok(Self(values))
    }

    fn has(&self, number: u32) -> bool {
        self.0[number as usize].is_some()
    }

    fn bytes(&self, number: u32) -> Result<&'a [u8], String> {
        self.0[number as usize].unwrap_or(WireValue::Bytes(&[])).try_bytes(number).map_err(describe)
    }

    fn text(&self, number: u32) -> Result<&'a str, String> {
        self.0[number as usize].unwrap_or(WireValue::Bytes(&[])).try_str(number).map_err(describe)
    }

    fn varint(&self, number: u32) -> Result<u64, String> {
        self.0[number as usize].unwrap_or(WireValue::Varint(0)).try_varint(number).map_err(describe)
    }

    fn double(&self, number: u32) -> Result<f64, String> {
        self.0[number as usize].unwrap_or(WireValue::Fixed64(0)).try_double(number).map_err(describe)
    }

    /// Returns the count of a histogram or bucket. Its float field overrides its integer field.
    fn count(&self) -> Result<f64, String> {
        let float = self.double(4)?;
        Ok(if float == 0.0 { self.varint(1)? as f64 } else { float })
    }
}

fn describe(error: WireError) -> String {
    format!("invalid protobuf: {error}")
}

struct FamilyScanner<'a, 'v, V> {
    options: ExpositionOptions,
    now_ms: i64,
    visitor: &'v mut V,
    /// Name of the current family.
    family: &'a [u8],
    /// Timestamp of the current metric.
    timestamp_ms: Option<i64>,
    series: SeriesTextBuilder,
}

impl<'a, V: ExpositionVisitor> FamilyScanner<'a, '_, V> {
    fn scan_family(&mut self, message: &'a [u8]) -> Result<(), String> {
        let family = MessageFields::read(message)?;
        if !family.has(FAMILY_METRICS) {
            return Ok(());
        }

        let name = family.text(1)?;
        if name.is_empty() {
            return Err("the metric name is missing".to_owned());
        }
        self.family = name.as_bytes();

        // Each type has its own field in a `Metric` message.
        let (kind, value_field) = match family.varint(3)? {
            0 => (MetricKind::Counter, 3),
            1 => (MetricKind::Gauge, 2),
            2 => (MetricKind::Summary, 4),
            3 => (MetricKind::Unknown, 5),
            4 => (MetricKind::Histogram, 7),
            5 => (MetricKind::GaugeHistogram, 7),
            other => return Err(format!("unknown metric type {other}")),
        };

        if self.visitor.wants_metadata() {
            let help = String::from_utf8_lossy(family.bytes(2).unwrap_or_default()).into_owned();
            let unit = String::from_utf8_lossy(family.bytes(5).unwrap_or_default()).into_owned();
            self.visitor.metadata(name, MetricMetadata { kind, unit, help });
        }

        messages(message, FAMILY_METRICS).try_for_each(|metric| self.scan_metric(metric, kind, value_field))
    }

    fn scan_metric(&mut self, message: &[u8], kind: MetricKind, value_field: u32) -> Result<(), String> {
        let metric = MessageFields::read(message)?;
        self.timestamp_ms = Some(metric.varint(6)? as i64).filter(|t_ms| *t_ms != 0);
        self.series.clear_labels();
        for label in messages(message, LABELS) {
            let label = MessageFields::read(label)?;
            self.series.add_label(label.bytes(1)?, label.bytes(2)?);
        }

        let message = metric.bytes(value_field)?;
        let value = MessageFields::read(message)?;
        match kind {
            MetricKind::Summary => {
                self.emit_float("_count", None, value.varint(1)? as f64, None)?;
                self.emit_float("_sum", None, value.double(2)?, None)?;
                messages(message, QUANTILES).try_for_each(|quantile| {
                    let quantile = MessageFields::read(quantile)?;
                    self.emit_float("", Some(("quantile", quantile.double(1)?)), quantile.double(2)?, None)
                })
            }
            MetricKind::Histogram | MetricKind::GaugeHistogram => {
                let is_native =
                    self.options.native_histograms && self.scan_native_histogram(message, kind)?;
                if is_native && !(self.options.always_scrape_classic_histograms && value.has(BUCKETS)) {
                    return Ok(());
                }
                self.scan_classic_histogram(message, &value)
            }
            MetricKind::Counter if value.has(2) => {
                self.emit_float("", None, value.double(1)?, Some(value.bytes(2)?))
            }
            _ => self.emit_float("", None, value.double(1)?, None),
        }
    }

    fn scan_classic_histogram(
        &mut self,
        message: &[u8],
        histogram: &MessageFields<'_>,
    ) -> Result<(), String> {
        let count = histogram.count()?;
        self.emit_float("_count", None, count, None)?;
        self.emit_float("_sum", None, histogram.double(2)?, None)?;

        for bucket in messages(message, BUCKETS) {
            let bucket = MessageFields::read(bucket)?;
            let bound = bucket.double(2)?;
            let exemplar = bucket.has(3).then_some(bucket.bytes(3)?);
            self.emit_float("_bucket", Some(("le", bound)), bucket.count()?, exemplar)?;
            if bound == f64::INFINITY {
                return Ok(());
            }
        }

        // The last bucket is optional in this format.
        self.emit_float("_bucket", Some(("le", f64::INFINITY)), count, None)
    }

    /// Emits the native histogram in a message. Returns false if there is none.
    fn scan_native_histogram(&mut self, message: &[u8], kind: MetricKind) -> Result<bool, String> {
        let Some(mut histogram) = native_histogram::decode(message, &self.options)? else { return Ok(false) };
        if kind == MetricKind::GaugeHistogram {
            histogram.counter_reset_hint = CounterResetHint::Gauge;
        }

        let mut encoded: Vec<&[u8]> = messages(message, NATIVE_EXEMPLARS).collect();
        if encoded.is_empty() {
            for bucket in messages(message, BUCKETS) {
                encoded.push(MessageFields::read(bucket)?.bytes(3)?);
            }
        }

        let mut exemplars = Vec::new();
        for exemplar in encoded {
            // Without timestamps, the exemplars of one series could not be deduplicated between scrapes.
            if MessageFields::read(exemplar)?.has(3) {
                exemplars.push(decode_exemplar(exemplar, self.now_ms)?);
            }
        }
        exemplars.sort_by_key(|exemplar| exemplar.t_ms);

        self.visitor.sample(ExposedSample {
            series: self.series.build(self.family, "", None),
            value: SampleValue::Histogram(Arc::new(histogram)),
            timestamp_ms: self.timestamp_ms,
            exemplars: &exemplars,
        })?;
        Ok(true)
    }

    fn emit_float(
        &mut self,
        suffix: &str,
        bound: Option<(&str, f64)>,
        value: f64,
        exemplar: Option<&[u8]>,
    ) -> Result<(), String> {
        let exemplar = exemplar.map(|message| decode_exemplar(message, self.now_ms)).transpose()?;
        self.visitor.sample(ExposedSample {
            series: self.series.build(self.family, suffix, bound),
            value: SampleValue::Float(value),
            timestamp_ms: self.timestamp_ms,
            exemplars: exemplar.as_slice(),
        })
    }
}

fn decode_exemplar(message: &[u8], now_ms: i64) -> Result<Exemplar, String> {
    if message.len() > MAX_EXEMPLAR_BYTES {
        return Err(format!("exemplar exceeds the limit of {} KiB", MAX_EXEMPLAR_BYTES >> 10));
    }

    let exemplar = MessageFields::read(message)?;
    let mut pairs = Vec::new();
    for label in messages(message, LABELS) {
        let label = MessageFields::read(label)?;
        pairs.push((label.text(1)?, label.text(2)?));
    }

    let t_ms = if exemplar.has(3) {
        let timestamp = MessageFields::read(exemplar.bytes(3)?)?;
        let seconds = timestamp.varint(1)? as i64;
        let nanos = timestamp.varint(2)? as i64;
        seconds.saturating_mul(1000).saturating_add(nanos / 1_000_000)
    } else {
        now_ms
    };

    let labels = build_labels(&mut pairs).map_err(|reason| format!("exemplar: {reason}"))?;
    Ok(Exemplar { labels, t_ms, value: exemplar.double(2)? })
}
