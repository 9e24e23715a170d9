//! Lists the services and operations of spans.
//!
//! Each segment and generation has an [`OperationIndex`] with the seconds of each operation's first and last span.
//! An operation is listed if one of these seconds is in the requested range. Spans are scanned only for the
//! operations that no index confirms or rules out: the range is between both seconds, pending sampling may have
//! dropped the spans, or the index is incomplete. A list therefore does not depend on where spans are stored.

pub(crate) mod builder;
pub(crate) mod generation;
pub(crate) mod index;
pub(crate) mod rows;

use hashbrown::Equivalent;
use tricord_model::codec::non_dangling;

pub(super) use builder::OperationIndexBuilder;
pub(super) use generation::check_index;
pub(crate) use index::OperationIndex;

/// A span name and kind of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Operation<S = String> {
    /// The resource's `service.name`. It is empty if the attribute is missing or is not a string.
    pub service: S,
    /// The span name.
    pub name: S,
    /// The OTLP span kind, or 0 if it is unknown.
    pub kind: u8,
}

impl From<Operation<&str>> for Operation {
    fn from(operation: Operation<&str>) -> Self {
        Self { service: operation.service.to_owned(), name: operation.name.to_owned(), kind: operation.kind }
    }
}

impl Equivalent<Operation> for Operation<&str> {
    fn equivalent(&self, other: &Operation) -> bool {
        self.kind == other.kind
            && non_dangling(self.name) == non_dangling(&other.name)
            && non_dangling(self.service) == non_dangling(&other.service)
    }
}

/// The fields of [`Operation`] that a list contains. The other fields are empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationFields {
    /// Only the service.
    Service,
    /// Only the span name.
    Name,
    /// The service, the span name and the kind.
    All,
}

impl OperationFields {
    pub(crate) fn project(self, operation: Operation<&str>) -> Operation<&str> {
        match self {
            Self::Service => Operation { service: operation.service, ..Operation::default() },
            Self::Name => Operation { name: operation.name, ..Operation::default() },
            Self::All => operation,
        }
    }
}

/// A request for distinct services, span names or operations.
#[derive(Clone, Copy, Debug)]
pub struct OperationQuery<'a> {
    /// The fields to list.
    pub fields: OperationFields,
    /// Restricts the list to the spans of one service.
    pub service: Option<&'a str>,
    /// The inclusive range of span start times, in nanoseconds.
    pub range: (u64, u64),
    /// The query stops after it has found more items than this.
    pub max_items: usize,
    /// The query stops after it has scanned this many spans.
    pub max_scanned_spans: u64,
}

/// The result of an [`OperationQuery`].
#[derive(Debug, Default)]
pub struct OperationList {
    /// The distinct items in ascending order.
    pub items: Vec<Operation>,
    /// The number of spans that were scanned because the indexes were not sufficient.
    pub scanned_spans: u64,
    /// Whether the query stopped at one of its limits.
    pub is_truncated: bool,
}
