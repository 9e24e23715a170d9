//! A compact fleet for millions of series, sent by remote write 1.0. All hosts share one copy of the labels,
//! so each series needs only eight bytes. [`SimulatedHost`] defines the series and generates their values.

use anyhow::Result;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, message};
use rand_xoshiro::SplitMix64;
use tricord_testkit::prompb::{self, Label, Sample, TimeSeries};

use super::{SERIES_PER_HOST, SimulatedHost, instance_label};
use crate::request::{EncodedRequest, SAMPLES_PER_REQUEST};

/// The state that differs between the hosts of a group.
struct HostState {
    /// The encoded `instance` label.
    instance: Vec<u8>,
    rng: SplitMix64,
    scrape_offset: f64,
    values: Vec<f64>,
}

/// A group of hosts that share their labels, except for `instance`.
pub(crate) struct HostGroup {
    /// Generates the samples. Each member's state is loaded into it in turn.
    template: SimulatedHost,
    /// For each series, the encoded labels that sort before and after `instance`.
    labels: Vec<(Vec<u8>, Vec<u8>)>,
    members: Vec<HostState>,
}

fn encode_labels<'a>(pairs: impl IntoIterator<Item = &'a (String, String)>) -> Vec<u8> {
    let labels = pairs.into_iter().map(|(name, value)| Label::new(name, value)).collect();
    TimeSeries { labels, ..TimeSeries::default() }.encode_to_vec()
}

impl HostGroup {
    /// Creates the hosts with the given numbers.
    pub(crate) fn new(numbers: impl Iterator<Item = usize>) -> Self {
        let template = SimulatedHost::new(0);
        let split_at_instance = |labels: &[(String, String)]| {
            let index = labels.partition_point(|(name, _)| name.as_str() < "instance");
            (encode_labels(&labels[..index]), encode_labels(&labels[index + 1..]))
        };
        let labels = template.series.iter().map(|series| split_at_instance(&series.labels)).collect();
        let member = |number| {
            let mut host = SimulatedHost::without_series(number);
            let values = template.series.iter().map(|series| host.initial_value(series.pattern)).collect();
            let instance = encode_labels(&[("instance".to_owned(), instance_label(number))]);
            HostState { instance, rng: host.rng, scrape_offset: host.scrape_offset, values }
        };
        let members = numbers.map(member).collect();
        Self { template, labels, members }
    }

    /// Scrapes all hosts in the interval that starts at `from_ms`, and returns the write requests.
    ///
    /// # Errors
    /// Fails if a request cannot be compressed.
    pub(crate) fn scrape(&mut self, from_ms: i64, interval_ms: i64) -> Result<Vec<EncodedRequest>> {
        let (template, mut requests, mut body) = (&mut self.template, Vec::new(), Vec::new());
        for members in self.members.chunks_mut(SAMPLES_PER_REQUEST / SERIES_PER_HOST) {
            body.clear();
            for member in &mut *members {
                member.scrape(template);
                let t_ms = template.scrape_time_ms(from_ms, interval_ms, 0);
                for ((before, after), value) in self.labels.iter().zip(&member.values) {
                    append_series(&mut body, [before, &member.instance, after], &Sample::new(t_ms, *value));
                }
            }
            let mut body = prompb::snappy_compress(&body)?;
            body.shrink_to_fit();
            requests.push(EncodedRequest { body, samples: (members.len() * SERIES_PER_HOST) as u64 });
        }
        Ok(requests)
    }
}

impl HostState {
    fn scrape(&mut self, template: &mut SimulatedHost) {
        (template.rng, template.scrape_offset) = (self.rng.clone(), self.scrape_offset);
        template.series.iter_mut().zip(&self.values).for_each(|(series, value)| series.value = *value);
        template.scrape();
        self.values.iter_mut().zip(&template.series).for_each(|(value, series)| *value = series.value);
        self.rng = template.rng.clone();
    }
}

/// Appends a series with one sample to a write request, without allocating.
fn append_series(request: &mut Vec<u8>, labels: [&[u8]; 3], sample: &Sample) {
    let length = labels.iter().map(|segment| segment.len()).sum::<usize>() + message::encoded_len(2, sample);
    encode_key(1, WireType::LengthDelimited, request);
    encode_varint(length as u64, request);
    labels.iter().for_each(|segment| request.extend_from_slice(segment));
    message::encode(2, sample, request);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::{ConnectionLoad, LoadScenario, WriteProtocol};

    #[test]
    fn group_sends_same_bytes_as_individual_hosts() {
        let mut hosts = ConnectionLoad::new(LoadScenario::A, WriteProtocol::V1, 0, (1, 2));
        let mut group = HostGroup::new((1..50).step_by(2));
        let bodies = |requests: Vec<EncodedRequest>| {
            requests.into_iter().map(|request| request.body).collect::<Vec<_>>()
        };
        for tick in 0..3 {
            assert_eq!(
                bodies(group.scrape(tick * 15_000, 15_000).unwrap()),
                bodies(hosts.next_requests(1).unwrap())
            );
        }
    }
}
