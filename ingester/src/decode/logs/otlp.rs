//! Decodes OTLP logs with Loki's mapping. Resource attributes that identify the workload become stream
//! labels, and all other attributes become record metadata.

mod value;

use tricord_model::protobuf::{self, Wire, WireError};

use super::fields::oversized_reason;
use super::{Fields, PAIRS_SHARE, Pairs, Recorder, Stream, Text, pair_bytes, sort_fields};
use crate::error::Error;

/// Resource attributes that become stream labels, by their sanitized names. Sorted for binary search.
const LABELS: [&str; 18] = [
    "cloud_availability_zone",
    "cloud_region",
    "container_name",
    "deployment_environment",
    "deployment_environment_name",
    "k8s_cluster_name",
    "k8s_container_name",
    "k8s_cronjob_name",
    "k8s_daemonset_name",
    "k8s_deployment_name",
    "k8s_job_name",
    "k8s_namespace_name",
    "k8s_pod_name",
    "k8s_replicaset_name",
    "k8s_statefulset_name",
    "service_instance_id",
    "service_name",
    "service_namespace",
];

/// Decodes an `ExportLogsServiceRequest`.
///
/// # Errors
/// [`Error::Invalid`] if the request is malformed, [`Error::TooLarge`] if the budget is exhausted.
pub fn decode(body: &[u8], out: &mut Recorder<'_>) -> Result<(), Error> {
    each(body, 1, |resource_logs| self::resource_logs(resource_logs, out))
}

/// Calls `visit` for each embedded message with this field number.
fn each<'a>(
    message: &'a [u8],
    wanted: u32,
    mut take: impl FnMut(&'a [u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut message = protobuf::Fields(message);
    while let Some((number, field)) = message.try_next().map_err(wrong)? {
        if number == wanted {
            take(field.try_bytes(number).map_err(wrong)?)?;
        }
    }
    Ok(())
}

fn wrong(error: WireError) -> Error {
    Error::Invalid(format!("body is not a valid OTLP logs request: {error}"))
}

/// Charges for the attributes of a resource or scope. Oversized attributes fail the request.
fn charge_attributes(fields: &Fields<'_>, out: &mut Recorder<'_>) -> Result<(), Error> {
    if out.charge_fields(fields)? { Ok(()) } else { Err(Error::TooLarge(oversized_reason())) }
}

fn resource_logs(bytes: &[u8], out: &mut Recorder<'_>) -> Result<(), Error> {
    let mut fields = Fields::default();
    // Protobuf fields may appear in any order, so read the resource in a separate pass.
    each(bytes, 1, |resource| {
        each(resource, 1, |attribute| value::attribute(attribute, &mut fields).map_err(wrong))
    })?;
    charge_attributes(&fields, out)?;
    let mut duplicate_names = Vec::new();
    let (labels, metadata): (Pairs<'_>, Pairs<'_>) = fields
        .sorted(&mut duplicate_names)
        .into_iter()
        .partition(|(name, _)| LABELS.binary_search(name).is_ok());
    let stream = Stream::new(labels).map_err(Error::Invalid)?;
    each(bytes, 2, |scope_logs| self::scope_logs(scope_logs, &stream, &metadata, out))
}

fn scope_logs(
    bytes: &[u8],
    stream: &Stream<'_>,
    of_resource: &[(&str, &str)],
    out: &mut Recorder<'_>,
) -> Result<(), Error> {
    let mut fields = Fields::default();
    each(bytes, 1, |scope| {
        let mut message = protobuf::Fields(scope);
        while let Some((number, field)) = message.try_next().map_err(wrong)? {
            match number {
                1 => fields.push_sent("scope_name", field.try_str(number).map_err(wrong)?),
                2 => fields.push_sent("scope_version", field.try_str(number).map_err(wrong)?),
                3 => {
                    let attribute = field.try_bytes(number).map_err(wrong)?;
                    value::attribute(attribute, &mut fields).map_err(wrong)?;
                }
                _ => {}
            }
        }
        Ok(())
    })?;
    charge_attributes(&fields, out)?;
    // Every scope repeats the resource's attributes, even if it has no records.
    out.allowance.charge(pair_bytes(of_resource) / PAIRS_SHARE)?;
    let mut duplicate_names = Vec::new();
    let mut shared = of_resource.to_vec();
    fields.push_to(&mut shared);
    sort_fields(&mut shared, &mut duplicate_names);
    let mut own = Fields::default();
    each(bytes, 2, |record| {
        own.clear();
        let Record { time_ns, observed_ns, line } = Record::read(record, &mut own).map_err(wrong)?;
        let sent = if time_ns > 0 { time_ns } else { observed_ns };
        let Ok(sent) = i64::try_from(sent) else {
            out.refuse(1, format!("a record has the time {sent}, which is beyond the year 2262"));
            return Ok(());
        };
        if observed_ns > 0 && observed_ns != sent as u64 {
            let observed = own.show(observed_ns);
            own.push(Text::Sent("observed_timestamp"), observed);
        }
        let time_ns = if sent > 0 { sent } else { out.now_ns };
        out.record(stream, time_ns, own.get(line), &shared, &own).map(drop)
    })
}

/// The fields of a `LogRecord` that do not become metadata.
struct Record<'a> {
    time_ns: u64,
    observed_ns: u64,
    line: Text<'a>,
}

impl<'a> Record<'a> {
    /// Decodes a `LogRecord` and adds its metadata to `record_fields`.
    fn read(bytes: &'a [u8], own: &mut Fields<'a>) -> Result<Self, WireError> {
        let mut record = Self { time_ns: 0, observed_ns: 0, line: Text::Sent("") };
        let mut message = protobuf::Fields(bytes);
        while let Some((number, field)) = message.try_next()? {
            match number {
                1 => record.time_ns = field.try_fixed64(number)?,
                11 => record.observed_ns = field.try_fixed64(number)?,
                5 => record.line = value::text(field.try_bytes(number)?, own)?,
                6 => value::attribute(field.try_bytes(number)?, own)?,
                _ => {}
            }
        }
        own.drop_repeated_keys();
        // The record's built-in fields are added last, so that they take precedence over attributes of the
        // same name.
        let mut message = protobuf::Fields(bytes);
        while let Some((number, field)) = message.try_next()? {
            match number {
                2 => push_number("severity_number", field.try_varint(number)?, own),
                3 => own.push_sent("severity_text", field.try_str(number)?),
                7 => push_number("dropped_attributes_count", field.try_varint(number)?, own),
                8 => match field {
                    Wire::Fixed32(flags) => push_number("flags", u64::from(flags), own),
                    _ => return Err(WireError::WrongType(number)),
                },
                9 => push_id("trace_id", field.try_bytes(number)?, own),
                10 => push_id("span_id", field.try_bytes(number)?, own),
                12 => own.push_sent("event_name", field.try_str(number)?),
                _ => {}
            }
        }
        Ok(record)
    }
}

fn push_number(name: &'static str, value: u64, own: &mut Fields<'_>) {
    if value > 0 {
        let value = own.show(value);
        own.push(Text::Sent(name), value);
    }
}

/// Adds a trace or span ID in hex, unless it is empty or all zeros.
fn push_id(name: &'static str, id: &[u8], own: &mut Fields<'_>) {
    if id.iter().any(|byte| *byte != 0) {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let digit = |four: u8| char::from(DIGITS[usize::from(four)]);
        let id = own.make(|out| id.iter().for_each(|byte| out.extend([digit(byte >> 4), digit(byte & 15)])));
        own.push(Text::Sent(name), id);
    }
}
