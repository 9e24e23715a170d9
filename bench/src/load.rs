//! Metrics load scenarios, and their encoding as write requests.

use anyhow::Result;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value as AnyKind;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::number_data_point::Value as Number;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum,
};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use tricord_model::{Labels, Sample, SeriesPoints};
use tricord_testkit::{prompb, remote_write_v2_body};

use crate::fleet::{SERIES_PER_HOST, SimulatedHost, instance_label};
use crate::request::{EncodedRequest, SAMPLES_PER_REQUEST};

/// The protocol that samples are written with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteProtocol {
    /// Remote write 1.0.
    V1,
    /// Remote write 2.0.
    V2,
    /// OTLP over HTTP, as uncompressed protobuf.
    Otlp,
}

impl WriteProtocol {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::V1 => "v1",
            Self::V2 => "v2",
            Self::Otlp => "otlp",
        }
    }

    /// Returns the URL path and the headers of a write request.
    pub(crate) fn endpoint(self) -> (&'static str, Vec<(&'static str, &'static str)>) {
        let remote_write = |version, content| {
            let version = ("X-Prometheus-Remote-Write-Version", version);
            ("/api/v1/write", vec![version, ("Content-Encoding", "snappy"), ("Content-Type", content)])
        };
        match self {
            Self::V1 => remote_write("0.1.0", "application/x-protobuf"),
            Self::V2 => remote_write("2.0.0", "application/x-protobuf;proto=io.prometheus.write.v2.Request"),
            Self::Otlp => ("/v1/metrics", vec![("Content-Type", "application/x-protobuf")]),
        }
    }
}

/// The size of a load: `series` series, scraped `ticks` times at `interval_ms`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadScenario {
    pub(crate) name: &'static str,
    pub(crate) series: usize,
    pub(crate) ticks: i64,
    pub(crate) interval_ms: i64,
}

impl LoadScenario {
    /// 10,000 series over six hours. The query benchmarks also use this data.
    pub(crate) const A: Self = Self { name: "A", series: 10_000, ticks: 1_440, interval_ms: 15_000 };
    /// 100,000 series over half an hour.
    pub(crate) const B: Self = Self { name: "B", series: 100_000, ticks: 120, interval_ms: 15_000 };
    /// A million series with four samples each.
    pub(crate) const MILLION: Self = Self { name: "1M", series: 1_000_000, ticks: 4, interval_ms: 15_000 };
    /// A million series over half an hour: one full window, all of it unflushed and in the WAL.
    pub(crate) const WINDOW: Self =
        Self { name: "1M window", series: 1_000_000, ticks: 120, interval_ms: 15_000 };
    /// 600 series over 30 days, scraped once a minute.
    pub(crate) const MONTH: Self = Self { name: "30d", series: 600, ticks: 43_200, interval_ms: 60_000 };

    pub(crate) fn samples(self) -> u64 {
        self.series as u64 * self.ticks as u64
    }

    /// Returns the time range that the scenario covers.
    pub(crate) fn duration_ms(self) -> i64 {
        self.ticks * self.interval_ms
    }
}

/// One connection's share of a scenario: the scrapes of a subset of the hosts, in time order.
pub(crate) struct ConnectionLoad {
    hosts: Vec<(usize, SimulatedHost)>,
    scenario: LoadScenario,
    protocol: WriteProtocol,
    start_ms: i64,
    tick: i64,
}

impl ConnectionLoad {
    /// Creates the load for one of `connections` connections. Hosts are assigned round-robin.
    pub(crate) fn new(
        scenario: LoadScenario,
        protocol: WriteProtocol,
        start_ms: i64,
        (connection, connections): (usize, usize),
    ) -> Self {
        let hosts = scenario.series.div_ceil(SERIES_PER_HOST);
        let hosts =
            (connection..hosts).step_by(connections).map(|host| (host, SimulatedHost::new(host))).collect();
        Self { hosts, scenario, protocol, start_ms, tick: 0 }
    }

    /// Skips the rest of the scenario, and returns the endless load that follows it.
    pub(crate) fn into_continuation(mut self) -> Self {
        for (_, host) in &mut self.hosts {
            for _ in self.tick..self.scenario.ticks {
                host.scrape();
            }
        }

        self.tick = self.scenario.ticks;
        self.scenario.ticks = i64::MAX;
        self
    }

    /// Returns the requests for the next `ticks` scrapes. The list is empty at the end of the scenario.
    ///
    /// # Errors
    /// Fails if a request cannot be encoded.
    pub(crate) fn next_requests(&mut self, ticks: i64) -> Result<Vec<EncodedRequest>> {
        let mut requests = Vec::new();
        let end_tick = (self.tick + ticks).min(self.scenario.ticks);
        let mut builder = RequestBuilder::new(self.protocol);
        while self.tick < end_tick {
            for (number, host) in &mut self.hosts {
                host.scrape();
                let t_ms = host.scrape_time_ms(self.start_ms, self.scenario.interval_ms, self.tick);
                // The last host may send fewer series, so that the total is exact.
                let series =
                    self.scenario.series.saturating_sub(*number * SERIES_PER_HOST).min(SERIES_PER_HOST);
                builder.add_scrape(host, series, t_ms);
                if builder.samples >= SAMPLES_PER_REQUEST {
                    requests.push(builder.finish()?);
                }
            }
            self.tick += 1;
            // End the request after the first scrape, which is used to measure the cost of new series.
            if builder.samples > 0 && (self.tick == 1 || self.tick == end_tick) {
                requests.push(builder.finish()?);
            }
        }
        Ok(requests)
    }
}

/// Accumulates scrapes into one write request. Only the buffer of `protocol` is used.
struct RequestBuilder {
    protocol: WriteProtocol,
    /// The encoded remote write 1.0 request, before compression.
    v1: Vec<u8>,
    v2: Vec<(Labels, SeriesPoints)>,
    otlp: Vec<ResourceMetrics>,
    samples: usize,
}

impl RequestBuilder {
    fn new(protocol: WriteProtocol) -> Self {
        Self { protocol, v1: vec![], v2: vec![], otlp: vec![], samples: 0 }
    }

    fn add_scrape(&mut self, host: &SimulatedHost, series: usize, t_ms: i64) {
        self.samples += series;
        match self.protocol {
            WriteProtocol::V1 => host
                .encoded_values(0..series)
                .for_each(|(labels, value)| append_series(&mut self.v1, labels, t_ms, value)),
            WriteProtocol::V2 => self.v2.extend(host.labeled_values(0..series).map(|(labels, value)| {
                let labels =
                    Labels::from_pairs(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
                (labels, [Sample::float(t_ms, value)].into_iter().collect())
            })),
            WriteProtocol::Otlp => self.otlp.push(resource_metrics(host, series, t_ms)),
        }
    }

    fn finish(&mut self) -> Result<EncodedRequest> {
        let samples = std::mem::take(&mut self.samples) as u64;
        let body = match self.protocol {
            WriteProtocol::V1 => prompb::snappy_compress(&std::mem::take(&mut self.v1))?,
            WriteProtocol::V2 => remote_write_v2_body(&std::mem::take(&mut self.v2))?,
            WriteProtocol::Otlp => {
                let resource_metrics = std::mem::take(&mut self.otlp);
                ExportMetricsServiceRequest { resource_metrics }.encode_to_vec()
            }
        };
        Ok(EncodedRequest { body, samples })
    }
}

/// Appends a series with one sample to an encoded write request. `labels` is already encoded, which works
/// because protobuf fields can be concatenated.
pub(crate) fn append_series(request: &mut Vec<u8>, labels: &[u8], t_ms: i64, value: f64) {
    let samples = vec![prompb::Sample::new(t_ms, value)];
    let encoded_sample = prompb::TimeSeries { samples, ..prompb::TimeSeries::default() }.encode_to_vec();
    encode_key(1, WireType::LengthDelimited, request);
    encode_varint((labels.len() + encoded_sample.len()) as u64, request);
    request.extend_from_slice(labels);
    request.extend_from_slice(&encoded_sample);
}

/// Builds a full-size remote write 1.0 request with one `up` sample per host. It reaches every shard, unlike
/// a request with all series of a few hosts.
///
/// # Errors
/// Fails if the request cannot be compressed.
pub(crate) fn hosts_up_request(t_ms: i64) -> Result<Vec<u8>> {
    let mut request = Vec::new();
    for number in 0..SAMPLES_PER_REQUEST {
        let instance = instance_label(number);
        let labels = [("__name__", "up"), ("instance", instance.as_str()), ("job", "node")];
        let labels = labels.iter().map(|(name, value)| prompb::Label::new(name, value)).collect();
        let labels = prompb::TimeSeries { labels, ..prompb::TimeSeries::default() }.encode_to_vec();
        append_series(&mut request, &labels, t_ms, 1.0);
    }
    prompb::snappy_compress(&request)
}

fn string_attribute(key: &str, value: &str) -> KeyValue {
    let value = Some(AnyValue { value: Some(AnyKind::StringValue(value.to_owned())) });
    KeyValue { key: key.to_owned(), value, ..KeyValue::default() }
}

/// Converts a host's scrape to OTLP as an SDK would send it. The target becomes the resource, and consecutive
/// series with the same name become one metric.
fn resource_metrics(host: &SimulatedHost, series: usize, t_ms: i64) -> ResourceMetrics {
    let mut metrics: Vec<Metric> = Vec::new();
    let mut resource = Resource::default();
    for (labels, value) in host.labeled_values(0..series) {
        let (mut name, mut attributes) = ("", Vec::new());
        for (key, value) in labels {
            match key.as_str() {
                "__name__" => name = value,
                "job" | "instance" => {}
                _ => attributes.push(string_attribute(key, value)),
            }
        }
        if resource.attributes.is_empty() {
            let label_value =
                |key: &str| labels.iter().find(|(name, _)| name == key).map_or("", |(_, value)| value);
            resource.attributes = vec![
                string_attribute("service.name", label_value("job")),
                string_attribute("service.instance.id", label_value("instance")),
            ];
        }
        let point = NumberDataPoint {
            attributes,
            time_unix_nano: t_ms as u64 * 1_000_000,
            value: Some(Number::AsDouble(value)),
            ..NumberDataPoint::default()
        };
        match metrics.last_mut().filter(|metric| metric.name == name).and_then(|metric| metric.data.as_mut())
        {
            Some(Data::Sum(sum)) => sum.data_points.push(point),
            Some(Data::Gauge(gauge)) => gauge.data_points.push(point),
            _ => metrics.push(new_metric(name, point)),
        }
    }
    ResourceMetrics {
        resource: Some(resource),
        scope_metrics: vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }],
        ..ResourceMetrics::default()
    }
}

fn new_metric(name: &str, point: NumberDataPoint) -> Metric {
    let data = if name.ends_with("_total") {
        Data::Sum(Sum {
            data_points: vec![point],
            aggregation_temporality: AggregationTemporality::Cumulative as i32,
            is_monotonic: true,
        })
    } else {
        Data::Gauge(Gauge { data_points: vec![point] })
    };
    Metric { name: name.to_owned(), data: Some(data), ..Metric::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continuation_equals_a_longer_scenario() {
        let load = |ticks| {
            let scenario = LoadScenario { name: "test", series: 200, ticks, interval_ms: 15_000 };
            ConnectionLoad::new(scenario, WriteProtocol::V1, 0, (0, 1))
        };
        let mut longer = load(4);
        longer.next_requests(3).unwrap();

        let expected = longer.next_requests(1).unwrap();
        let actual = load(3).into_continuation().next_requests(1).unwrap();
        assert_eq!(actual[0].body, expected[0].body);
    }

    #[test]
    fn connections_together_send_all_samples() {
        let scenario = LoadScenario { name: "test", series: 1_150, ticks: 7, interval_ms: 15_000 };
        for protocol in [WriteProtocol::V1, WriteProtocol::V2, WriteProtocol::Otlp] {
            let mut samples = 0;
            for connection in 0..3 {
                let mut load = ConnectionLoad::new(scenario, protocol, 0, (connection, 3));
                loop {
                    let requests = load.next_requests(2).unwrap();
                    if requests.is_empty() {
                        break;
                    }
                    samples += requests.iter().map(|request| request.samples).sum::<u64>();
                }
            }
            assert_eq!(samples, scenario.samples(), "{protocol:?}");
        }
    }
}
