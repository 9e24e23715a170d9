//! Parses a message tree in CAT's binary encoding, NT1.

use std::borrow::Cow;

use tricord_ingest_types::{DecodeBudget, Error};
use tricord_model::codec::Reader;

/// The memory that a record uses after its conversion to OTLP, without its strings.
const RECORD_COST_BYTES: usize = 1536;
/// Message IDs are hashed and copied for every span, so their length is limited.
const MAX_MESSAGE_ID_BYTES: usize = 512;

/// A transaction or an event.
#[derive(Default)]
pub(super) struct CatRecord<'a> {
    /// The index of the enclosing transaction.
    pub(super) parent: Option<usize>,
    pub(super) time_ns: u64,
    /// Zero for an event.
    pub(super) duration_ns: u64,
    pub(super) record_type: Cow<'a, str>,
    pub(super) name: Cow<'a, str>,
    pub(super) status: Cow<'a, str>,
    pub(super) data: Cow<'a, str>,
}

impl CatRecord<'_> {
    pub(super) fn is_failure(&self) -> bool {
        self.status != "0"
    }

    pub(super) fn is_exception(&self) -> bool {
        matches!(&*self.record_type, "Error" | "Exception" | "RuntimeException")
    }
}

/// A message tree, flattened so that its depth needs no recursion.
pub(super) struct MessageTree<'a> {
    pub(super) domain: Cow<'a, str>,
    pub(super) host: Cow<'a, str>,
    pub(super) ip: Cow<'a, str>,
    pub(super) thread: Cow<'a, str>,
    pub(super) id: Cow<'a, str>,
    pub(super) parent_id: Cow<'a, str>,
    pub(super) root_id: Cow<'a, str>,
    /// A transaction comes before its children.
    pub(super) transactions: Vec<CatRecord<'a>>,
    pub(super) events: Vec<CatRecord<'a>>,
}

impl<'a> MessageTree<'a> {
    pub(super) fn parse(message: &'a [u8], budget: &mut DecodeBudget) -> Result<Self, Error> {
        let mut reader = Reader::new(message);
        let encoding = reader.raw(3).map_err(invalid)?;
        if encoding != b"NT1" {
            return Err(Error::Unsupported(format!(
                "unsupported CAT encoding \"{}\"; configure the client's binary encoder (NT1)",
                encoding.escape_ascii()
            )));
        }

        let mut header: [Cow<'a, str>; 10] = Default::default();
        for field in &mut header {
            *field = read_text(&mut reader)?;
        }
        let [domain, host, ip, _thread_group, _thread_id, thread, id, parent_id, root_id, _token] = header;

        if [&id, &parent_id, &root_id].iter().any(|id| id.len() > MAX_MESSAGE_ID_BYTES) {
            return Err(invalid(format!("a message ID is longer than {MAX_MESSAGE_ID_BYTES} bytes")));
        }
        if id.is_empty() {
            return Err(invalid("the message ID is missing"));
        }

        let transactions = Vec::new();
        let events = Vec::new();
        let mut tree = Self { domain, host, ip, thread, id, parent_id, root_id, transactions, events };
        tree.read_records(&mut reader, budget)?;
        Ok(tree)
    }

    /// Returns the message ID of the first tree of the trace.
    pub(super) fn native_trace_id(&self) -> &str {
        [&self.root_id, &self.parent_id].into_iter().find(|id| !id.is_empty()).unwrap_or(&self.id)
    }

    fn read_records(&mut self, reader: &mut Reader<'a>, budget: &mut DecodeBudget) -> Result<(), Error> {
        let record_cost = RECORD_COST_BYTES + 2 * self.native_trace_id().len();
        let mut open: Option<usize> = None;
        while let Ok(marker) = reader.u8() {
            match marker {
                b't' if open.is_none() && !self.transactions.is_empty() => {
                    return Err(invalid("more than one root transaction"));
                }
                b't' => {
                    budget.charge(record_cost)?;
                    self.transactions.push(read_record_start(reader, open)?);
                    open = Some(self.transactions.len() - 1);
                }
                b'T' => {
                    let index = open.ok_or_else(|| invalid("a transaction ends without a start"))?;
                    let transaction = &mut self.transactions[index];
                    (transaction.status, transaction.data) = (read_text(reader)?, read_text(reader)?);
                    transaction.duration_ns = read_time(reader, 1000)?;
                    open = transaction.parent;
                }
                // Events, debug traces, metrics and heartbeats have the same fields.
                b'E' | b'L' | b'M' | b'H' => {
                    let mut event = read_record_start(reader, open)?;
                    (event.status, event.data) = (read_text(reader)?, read_text(reader)?);
                    if matches!(marker, b'E' | b'L') {
                        budget.charge(record_cost)?;
                        self.events.push(event);
                    }
                }
                _ => return Err(invalid(format!("unknown record type {marker:#04x}"))),
            }
        }

        if open.is_some() { Err(invalid("a transaction has no end")) } else { Ok(()) }
    }
}

fn read_record_start<'a>(reader: &mut Reader<'a>, parent: Option<usize>) -> Result<CatRecord<'a>, Error> {
    let time_ns = read_time(reader, 1_000_000)?;
    let record_type = read_text(reader)?;
    let name = read_text(reader)?;
    Ok(CatRecord { parent, time_ns, record_type, name, ..CatRecord::default() })
}

/// Returns a timestamp or duration in nanoseconds. A negative value becomes zero.
fn read_time(reader: &mut Reader<'_>, unit_ns: i64) -> Result<u64, Error> {
    Ok((reader.u64().map_err(invalid)? as i64).max(0).saturating_mul(unit_ns) as u64)
}

fn read_text<'a>(reader: &mut Reader<'a>) -> Result<Cow<'a, str>, Error> {
    reader.bytes().map(String::from_utf8_lossy).map_err(invalid)
}

fn invalid(reason: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("invalid CAT message tree: {reason}"))
}
