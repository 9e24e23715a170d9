//! Reads an encoded operation index. The layout is described in docs/internals/format.md.

use tricord_model::codec::{Reader, Writer};
use xxhash_rust::xxh3::xxh3_64;

use super::Operation;
use crate::Error;

pub(super) const VERSION: u8 = 1;
const SECOND_NS: u64 = 1_000_000_000;

/// The seconds in which the first and the last of some spans start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StartSeconds {
    pub(super) first: u64,
    last: u64,
}

impl StartSeconds {
    pub(super) fn from_start(start_ns: u64) -> Self {
        Self { first: start_ns / SECOND_NS, last: start_ns / SECOND_NS }
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.first = self.first.min(other.first);
        self.last = self.last.max(other.last);
    }

    /// Returns the part of an inclusive range in which the spans may start.
    pub(crate) fn intersect(self, (start_ns, end_ns): (u64, u64)) -> Option<(u64, u64)> {
        let start_ns = start_ns.max(second_range(self.first).0);
        let end_ns = end_ns.min(second_range(self.last).1);
        (start_ns <= end_ns).then_some((start_ns, end_ns))
    }

    /// Returns whether one of the spans is certain to start in an inclusive range.
    pub(crate) fn has_start_in(self, (start_ns, end_ns): (u64, u64)) -> bool {
        let seconds = [self.first, self.last].map(second_range);
        seconds.iter().any(|(first_ns, last_ns)| start_ns <= *first_ns && *last_ns <= end_ns)
    }

    pub(super) fn write(self, base: u64, out: &mut Writer<'_>) {
        out.u64(self.first.saturating_sub(base));
        out.u64(self.last - self.first);
    }

    fn read(base: u64, input: &mut Reader<'_>) -> Result<Self, Error> {
        let first = base.saturating_add(input.u64()?);
        Ok(Self { first, last: first.saturating_add(input.u64()?) })
    }
}

/// Returns the first and the last nanosecond of a second.
fn second_range(second: u64) -> (u64, u64) {
    let first_ns = second.saturating_mul(SECOND_NS);
    (first_ns, first_ns.saturating_add(SECOND_NS - 1))
}

/// The services and operations of a set of spans. Entries are decoded on demand.
#[derive(Debug)]
pub(crate) struct OperationIndex {
    encoded: Box<[u8]>,
    pub(crate) starts: StartSeconds,
    /// Whether all services fit into the index.
    pub(crate) has_all_services: bool,
    /// The hash of each service's name and the offset of its entry, in hash order.
    directory: Box<[(u64, usize)]>,
}

impl OperationIndex {
    pub(super) fn decode(encoded: Vec<u8>) -> Result<Self, Error> {
        let input = &mut Reader::new(&encoded);
        if input.u8()? != VERSION {
            return Err(Error::corrupt("operation index has an unknown version"));
        }
        let starts = StartSeconds::read(0, input)?;
        let has_all_services = input.u8()? == 1;

        let mut directory = Vec::new();
        while !input.is_empty() {
            let offset = encoded.len() - input.rest().len();
            let service = ServiceEntry::read(starts.first, input)?;
            directory.push((service_hash(service.name), offset));
        }
        directory.sort_unstable();

        Ok(Self { encoded: encoded.into(), starts, has_all_services, directory: directory.into() })
    }

    /// Returns the approximate memory usage.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.encoded.len() + size_of_val(&*self.directory)
    }

    /// Returns the name hashes and entry offsets of all services, or of the services with the hash of `service`.
    pub(crate) fn directory(&self, service: Option<&str>) -> &[(u64, usize)] {
        let Some(wanted) = service.map(service_hash) else { return &self.directory };

        let rest = &self.directory[self.directory.partition_point(|(hash, _)| *hash < wanted)..];
        &rest[..rest.iter().take_while(|(hash, _)| *hash == wanted).count()]
    }

    /// Decodes the entry at an offset from the directory.
    pub(crate) fn service_at(&self, offset: usize) -> Result<ServiceEntry<'_>, Error> {
        ServiceEntry::read(self.starts.first, &mut Reader::new(&self.encoded[offset..]))
    }
}

fn service_hash(name: &str) -> u64 {
    xxh3_64(name.as_bytes())
}

/// One service in an index.
pub(crate) struct ServiceEntry<'a> {
    pub(crate) name: &'a str,
    pub(crate) starts: StartSeconds,
    /// The encoded operations. Empty if they did not fit into the index.
    operations: &'a [u8],
}

impl<'a> ServiceEntry<'a> {
    fn read(base: u64, input: &mut Reader<'a>) -> Result<Self, Error> {
        Ok(Self { name: input.str()?, starts: StartSeconds::read(base, input)?, operations: input.bytes()? })
    }

    /// Returns whether the index has the service's operations.
    pub(crate) fn has_operations(&self) -> bool {
        !self.operations.is_empty()
    }

    pub(crate) fn visit_operations(
        &self,
        mut visit: impl FnMut(Operation<&'a str>, StartSeconds),
    ) -> Result<(), Error> {
        let input = &mut Reader::new(self.operations);
        while !input.is_empty() {
            let operation = Operation { service: self.name, name: input.str()?, kind: input.u8()? };
            visit(operation, StartSeconds::read(self.starts.first, input)?);
        }
        Ok(())
    }
}
