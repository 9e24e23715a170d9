//! Decodes OTLP logs with Loki's mapping. Resource attributes that identify the workload become stream
//! labels, and all other attributes become record metadata.

mod value;

use tricord_model::protobuf::{self, WireError, WireValue};

use super::fields::oversized_reason;
use super::{
    FIELD_COST_DIVISOR, FieldText, LabelPairs, LogStream, RecordCollector, RecordFields, pair_bytes,
    sort_fields,
};
use crate::error::Error;

/// Resource attributes that become stream labels, by their sanitized names. Sorted for binary search.
const LABEL_ATTRIBUTES: [&str; 18] = [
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

/// Returns whether the resource attribute `key` becomes a stream label.
pub(crate) fn is_label_attribute(key: &[u8]) -> bool {
    let sanitized = key.iter().map(|byte| if byte.is_ascii_alphanumeric() { *byte } else { b'_' });
    LABEL_ATTRIBUTES.iter().any(|name| name.len() == key.len() && name.bytes().eq(sanitized.clone()))
}

/// Decodes an `ExportLogsServiceRequest`.
///
/// # Errors
/// [`Error::Invalid`] if the request is malformed, [`Error::TooLarge`] if the budget is exhausted.
pub fn decode(body: &[u8], collector: &mut RecordCollector<'_>) -> Result<(), Error> {
    for_each_message(body, 1, |resource_logs| self::decode_resource_logs(resource_logs, collector))
}

/// Calls `visit` for each embedded message with this field number.
fn for_each_message<'a>(
    message: &'a [u8],
    field_number: u32,
    mut visit: impl FnMut(&'a [u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut message = protobuf::ProtoFields(message);
    while let Some((number, field)) = message.try_next().map_err(invalid_request)? {
        if number == field_number {
            visit(field.try_bytes(number).map_err(invalid_request)?)?;
        }
    }
    Ok(())
}

fn invalid_request(error: WireError) -> Error {
    Error::Invalid(format!("body is not a valid OTLP logs request: {error}"))
}

/// Charges for the attributes of a resource or scope. Oversized attributes fail the request.
fn charge_attributes(fields: &RecordFields<'_>, collector: &mut RecordCollector<'_>) -> Result<(), Error> {
    if collector.charge_fields(fields)? { Ok(()) } else { Err(Error::TooLarge(oversized_reason())) }
}

fn decode_resource_logs(bytes: &[u8], collector: &mut RecordCollector<'_>) -> Result<(), Error> {
    let mut fields = RecordFields::with_typical_capacity();
    // Protobuf fields may appear in any order, so read the resource in a separate pass.
    for_each_message(bytes, 1, |resource| {
        for_each_message(resource, 1, |attribute| {
            value::push_attribute(attribute, &mut fields).map_err(invalid_request)
        })
    })?;
    charge_attributes(&fields, collector)?;

    let mut duplicate_names = Vec::new();
    let mut metadata = fields.sorted_pairs(&mut duplicate_names);
    let mut labels = LabelPairs::with_capacity(LABEL_ATTRIBUTES.len());
    labels.extend(metadata.extract_if(.., |pair| LABEL_ATTRIBUTES.binary_search(&pair.0).is_ok()));

    let stream = LogStream::new(labels).map_err(Error::Invalid)?;
    for_each_message(bytes, 2, |scope_logs| {
        self::decode_scope_logs(scope_logs, &stream, &metadata, collector)
    })
}

fn decode_scope_logs(
    bytes: &[u8],
    stream: &LogStream<'_>,
    resource_metadata: &[(&str, &str)],
    collector: &mut RecordCollector<'_>,
) -> Result<(), Error> {
    let mut fields = RecordFields::default();
    for_each_message(bytes, 1, |scope| {
        let mut message = protobuf::ProtoFields(scope);
        while let Some((number, field)) = message.try_next().map_err(invalid_request)? {
            match number {
                1 => fields.push_borrowed("scope_name", field.try_str(number).map_err(invalid_request)?),
                2 => fields.push_borrowed("scope_version", field.try_str(number).map_err(invalid_request)?),
                3 => {
                    let attribute = field.try_bytes(number).map_err(invalid_request)?;
                    value::push_attribute(attribute, &mut fields).map_err(invalid_request)?;
                }
                _ => {}
            }
        }
        Ok(())
    })?;

    charge_attributes(&fields, collector)?;
    // Every scope repeats the resource's attributes, even if it has no records.
    collector.budget.charge(pair_bytes(resource_metadata) / FIELD_COST_DIVISOR)?;

    let mut duplicate_names = Vec::new();
    let mut shared = resource_metadata.to_vec();
    fields.append_to(&mut shared);
    sort_fields(&mut shared, &mut duplicate_names);

    let mut record_fields = RecordFields::with_typical_capacity();
    for_each_message(bytes, 2, |record| {
        record_fields.clear();
        let OtlpRecord { time_ns, observed_ns, line } =
            OtlpRecord::decode(record, &mut record_fields).map_err(invalid_request)?;

        let timestamp_ns = if time_ns > 0 { time_ns } else { observed_ns };
        let Ok(timestamp_ns) = i64::try_from(timestamp_ns) else {
            collector
                .reject(1, format!("record timestamp {timestamp_ns} is out of range (after the year 2262)"));
            return Ok(());
        };

        if observed_ns > 0 && observed_ns != timestamp_ns as u64 {
            let observed = record_fields.write_display(observed_ns);
            record_fields.push(FieldText::Borrowed("observed_timestamp"), observed);
        }

        let time_ns = if timestamp_ns > 0 { timestamp_ns } else { collector.now_ns };
        collector.push_record(stream, time_ns, record_fields.get(line), &shared, &record_fields).map(drop)
    })
}

/// The fields of a `LogRecord` that do not become metadata.
struct OtlpRecord<'a> {
    time_ns: u64,
    observed_ns: u64,
    line: FieldText<'a>,
}

impl<'a> OtlpRecord<'a> {
    /// Decodes a `LogRecord` and adds its metadata to `record_fields`.
    fn decode(bytes: &'a [u8], record_fields: &mut RecordFields<'a>) -> Result<Self, WireError> {
        let mut record = Self { time_ns: 0, observed_ns: 0, line: FieldText::Borrowed("") };
        let mut message = protobuf::ProtoFields(bytes);
        while let Some((number, field)) = message.try_next()? {
            match number {
                1 => record.time_ns = field.try_fixed64(number)?,
                11 => record.observed_ns = field.try_fixed64(number)?,
                5 => record.line = value::decode_as_text(field.try_bytes(number)?, record_fields)?,
                6 => value::push_attribute(field.try_bytes(number)?, record_fields)?,
                _ => {}
            }
        }
        record_fields.drop_repeated_keys();

        // The record's built-in fields are added last, so that they take precedence over attributes of the
        // same name.
        let mut message = protobuf::ProtoFields(bytes);
        while let Some((number, field)) = message.try_next()? {
            match number {
                2 => push_number("severity_number", field.try_varint(number)?, record_fields),
                3 => record_fields.push_borrowed("severity_text", field.try_str(number)?),
                7 => push_number("dropped_attributes_count", field.try_varint(number)?, record_fields),
                8 => match field {
                    WireValue::Fixed32(flags) => push_number("flags", u64::from(flags), record_fields),
                    _ => return Err(WireError::WrongType(number)),
                },
                9 => push_id("trace_id", field.try_bytes(number)?, record_fields),
                10 => push_id("span_id", field.try_bytes(number)?, record_fields),
                12 => record_fields.push_borrowed("event_name", field.try_str(number)?),
                _ => {}
            }
        }

        Ok(record)
    }
}

fn push_number(name: &'static str, value: u64, record_fields: &mut RecordFields<'_>) {
    if value > 0 {
        let value = record_fields.write_display(value);
        record_fields.push(FieldText::Borrowed(name), value);
    }
}

/// Adds a trace or span ID in hex, unless it is empty or all zeros.
fn push_id(name: &'static str, id: &[u8], record_fields: &mut RecordFields<'_>) {
    if id.iter().any(|byte| *byte != 0) {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let digit = |nibble: u8| char::from(DIGITS[usize::from(nibble)]);
        let id = record_fields
            .write_text(|out| id.iter().for_each(|byte| out.extend([digit(byte >> 4), digit(byte & 15)])));
        record_fields.push(FieldText::Borrowed(name), id);
    }
}
