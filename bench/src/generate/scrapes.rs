//! Encodes the scrapes of simulated hosts as remote write 1.0 requests.

use anyhow::Result;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use tricord_testkit::prompb;

use crate::fleet::{SERIES_PER_HOST, SimulatedHost};

/// The size and time range of a metrics load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MetricLoadSpec {
    pub(crate) hosts: usize,
    pub(crate) scrapes: usize,
    pub(crate) samples_per_request: usize,
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
    /// Number of scrapes in the earlier loads, whose counters this load continues.
    pub(crate) earlier_scrapes: u64,
}

/// Returns the request bodies of one of `clients` clients, in time order. Hosts are assigned round-robin.
///
/// # Errors
/// Fails if a request cannot be compressed.
pub(crate) fn encode_requests(spec: MetricLoadSpec, client: usize, clients: usize) -> Result<Vec<Vec<u8>>> {
    let mut hosts: Vec<SimulatedHost> =
        (client..spec.hosts).step_by(clients).map(SimulatedHost::new).collect();
    for host in &mut hosts {
        for _ in 0..spec.earlier_scrapes {
            host.scrape();
        }
    }

    let interval_ms = (spec.end_ms - spec.start_ms) / spec.scrapes as i64;
    let mut bodies = Vec::new();
    let mut request = Vec::new();
    let mut pending_samples = 0;

    for tick in 0..spec.scrapes as i64 {
        for host in &mut hosts {
            host.scrape();
            let time_ms = host.scrape_time_ms(spec.start_ms, interval_ms, tick);
            for (labels, value) in host.encoded_values() {
                append_series(&mut request, labels, time_ms, value);
            }

            pending_samples += SERIES_PER_HOST;
            if pending_samples >= spec.samples_per_request {
                bodies.push(prompb::snappy_compress(&request)?);
                request.clear();
                pending_samples = 0;
            }
        }
    }

    if pending_samples > 0 {
        bodies.push(prompb::snappy_compress(&request)?);
    }
    Ok(bodies)
}

/// Appends a series with one sample to an encoded write request. `labels` is already encoded, which works
/// because protobuf fields can be concatenated.
fn append_series(request: &mut Vec<u8>, labels: &[u8], t_ms: i64, value: f64) {
    let samples = vec![prompb::Sample::new(t_ms, value)];
    let encoded_sample = prompb::TimeSeries { samples, ..prompb::TimeSeries::default() }.encode_to_vec();
    encode_key(1, WireType::LengthDelimited, request);
    encode_varint((labels.len() + encoded_sample.len()) as u64, request);
    request.extend_from_slice(labels);
    request.extend_from_slice(&encoded_sample);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continuation_equals_a_longer_load() {
        let longer = MetricLoadSpec {
            hosts: 1,
            scrapes: 4,
            samples_per_request: SERIES_PER_HOST,
            start_ms: 0,
            end_ms: 60_000,
            earlier_scrapes: 0,
        };
        let continuation = MetricLoadSpec { scrapes: 1, start_ms: 45_000, earlier_scrapes: 3, ..longer };

        let expected = encode_requests(longer, 0, 1).unwrap().split_off(3);
        assert_eq!(encode_requests(continuation, 0, 1).unwrap(), expected);
    }
}
