//! A compact fleet for millions of series, sent by remote write 1.0. All hosts share one copy of the labels,
//! so each series needs only eight bytes. [`SimulatedHost`] defines the series and generates their values.

use anyhow::Result;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, message};
use rand_xoshiro::SplitMix64;
use tricord_testkit::prompb::{self, Label, Sample, TimeSeries};

use super::{Host, SERIES_PER_HOST, instance};
use crate::request::{Request, SAMPLES_PER_REQUEST};

/// The state that differs between the hosts of a group.
struct Member {
    /// The encoded `instance` label.
    instance: Vec<u8>,
    random: SplitMix64,
    shift: f64,
    values: Vec<f64>,
}

/// A group of hosts that share their labels, except for `instance`.
pub(crate) struct Crowd {
    /// Generates the samples. Each member's state is loaded into it in turn.
    host: Host,
    /// For each series, the encoded labels that sort before and after `instance`.
    labels: Vec<(Vec<u8>, Vec<u8>)>,
    members: Vec<Member>,
}

fn encoded<'a>(pairs: impl IntoIterator<Item = &'a (String, String)>) -> Vec<u8> {
    let labels = pairs.into_iter().map(|(name, value)| Label::new(name, value)).collect();
    TimeSeries { labels, ..TimeSeries::default() }.encode_to_vec()
}

impl Crowd {
    /// Creates the hosts with the given numbers.
    pub(crate) fn new(numbers: impl Iterator<Item = usize>) -> Self {
        let host = Host::new(0);
        let around = |labels: &[(String, String)]| {
            let at = labels.partition_point(|(name, _)| name.as_str() < "instance");
            (encoded(&labels[..at]), encoded(&labels[at + 1..]))
        };
        let labels = host.lines.iter().map(|line| around(&line.labels)).collect();
        let member = |number| {
            let mut bare = Host::bare(number);
            let values = host.lines.iter().map(|line| bare.first_value(line.course)).collect();
            let instance = encoded(&[("instance".to_owned(), instance(number))]);
            Member { instance, random: bare.random, shift: bare.shift, values }
        };
        let members = numbers.map(member).collect();
        Self { host, labels, members }
    }

    /// Scrapes all hosts in the interval that starts at `from_ms`, and returns the write requests.
    ///
    /// # Errors
    /// Fails if a request cannot be compressed.
    pub(crate) fn scrape(&mut self, from_ms: i64, interval_ms: i64) -> Result<Vec<Request>> {
        let (host, mut requests, mut body) = (&mut self.host, Vec::new(), Vec::new());
        for members in self.members.chunks_mut(SAMPLES_PER_REQUEST / SERIES_PER_HOST) {
            body.clear();
            for member in &mut *members {
                member.scrape(host);
                let t_ms = host.time(from_ms, interval_ms, 0);
                for ((before, after), value) in self.labels.iter().zip(&member.values) {
                    push(&mut body, [before, &member.instance, after], &Sample::new(t_ms, *value));
                }
            }
            let mut body = prompb::compressed(&body)?;
            body.shrink_to_fit();
            requests.push(Request { body, samples: (members.len() * SERIES_PER_HOST) as u64 });
        }
        Ok(requests)
    }
}

impl Member {
    fn scrape(&mut self, host: &mut Host) {
        (host.random, host.shift) = (self.random.clone(), self.shift);
        host.lines.iter_mut().zip(&self.values).for_each(|(line, value)| line.value = *value);
        host.scrape();
        self.values.iter_mut().zip(&host.lines).for_each(|(value, line)| *value = line.value);
        self.random = host.random.clone();
    }
}

/// Appends a series with one sample to a write request, without allocating.
fn push(request: &mut Vec<u8>, labels: [&[u8]; 3], sample: &Sample) {
    let length = labels.iter().map(|piece| piece.len()).sum::<usize>() + message::encoded_len(2, sample);
    encode_key(1, WireType::LengthDelimited, request);
    encode_varint(length as u64, request);
    labels.iter().for_each(|piece| request.extend_from_slice(piece));
    message::encode(2, sample, request);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::{Part, Scenario, Wire};

    #[test]
    fn a_crowd_sends_the_same_bytes_as_its_hosts() {
        let mut hosts = Part::new(Scenario::A, Wire::V1, 0, (1, 2));
        let mut crowd = Crowd::new((1..50).step_by(2));
        let bodies = |requests: Vec<Request>| requests.into_iter().map(|one| one.body).collect::<Vec<_>>();
        for tick in 0..3 {
            assert_eq!(bodies(crowd.scrape(tick * 15_000, 15_000).unwrap()), bodies(hosts.next(1).unwrap()));
        }
    }
}
