//! Decodes remote write 2.0 (`io.prometheus.write.v2.Request`) in place. All strings are references into one
//! symbol table.

use std::borrow::Cow;

use foldhash::HashSet;
use tricord_model::protobuf::{ProtoFields, WireError, WireValue, put};
use tricord_model::{Exemplar, METRIC_NAME, MetricKind, MetricMetadata, SampleValue, SeriesBatch};

use super::labels::{build_labels, display_labels, normalize_series_labels};
use super::remote_write::{SeriesBuffers, decode_sample};
use super::wire_labels::{labels_equal, push_label};
use super::{DecodeBudget, SeriesSink};
use crate::error::Error;

/// Larger label sets are not cached. The limit is needed because a few bytes of references can expand to many
/// long strings.
const MAX_CACHED_LABEL_BYTES: usize = 16 << 10;

/// The symbol table of a request. A symbol that is not valid UTF-8 is `None`, and affects only the series
/// that reference it.
struct SymbolTable<'a>(Vec<Option<&'a str>>);

impl<'a> SymbolTable<'a> {
    fn get(&self, reference: u32) -> Result<&'a str, String> {
        match self.0.get(reference as usize) {
            Some(Some(text)) => Ok(text),
            Some(None) => Err(format!("symbol {reference} is not valid UTF-8")),
            None => Err(format!(
                "symbol {reference} does not exist; the symbol table has {} entries",
                self.0.len()
            )),
        }
    }

    /// Resolves packed label references, appends them to `wire_labels` in the label cache's encoding and
    /// returns the metric name. Returns `None` if a reference is invalid or the labels are too long for that
    /// encoding.
    #[inline]
    fn encode_wire_labels(&self, packed: &[u8], wire_labels: &mut Vec<u8>) -> Option<&'a str> {
        let mut references = ProtoFields(packed);
        let mut metric = "";
        while !references.is_empty() {
            let name = references.varint().ok()?;
            let value = references.varint().ok()?;
            let resolve = |reference: u64| *self.0.get(usize::try_from(reference).ok()?)?;
            let name = resolve(name)?;
            let value = resolve(value)?;
            if !push_label(name, value, wire_labels) || wire_labels.len() > MAX_CACHED_LABEL_BYTES {
                return None;
            }
            if name == METRIC_NAME {
                metric = value;
            }
        }
        Some(metric)
    }

    /// Resolves label references into `pairs`, in input order.
    fn resolve_labels(&self, references: &[u32], pairs: &mut Vec<(&'a str, &'a str)>) -> Result<(), String> {
        pairs.clear();
        if !references.len().is_multiple_of(2) {
            return Err(format!(
                "odd number of label references ({}); names and values must come in pairs",
                references.len()
            ));
        }
        for pair in references.chunks_exact(2) {
            pairs.push((self.get(pair[0])?, self.get(pair[1])?));
        }
        Ok(())
    }
}

/// Decodes a request into `sink`. Invalid series are counted as rejected; the others are kept.
///
/// # Errors
/// [`Error::Invalid`] if the request is malformed, [`Error::TooLarge`] if the budget is exhausted. In both
/// cases, `sink` may already have received part of the request.
pub fn decode(bytes: &[u8], budget: &mut DecodeBudget, sink: &mut dyn SeriesSink) -> Result<(), Error> {
    let symbols = decode_symbols(bytes, budget)?;
    let mut series = SeriesDecoder {
        symbols: &symbols,
        references: Vec::new(),
        pairs: Vec::new(),
        wire_labels: Vec::new(),
        buffers: SeriesBuffers { requires_samples: true, ..SeriesBuffers::default() },
    };
    let mut families = HashSet::default();
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        if number == 5 {
            series.decode(field.try_bytes(number)?, budget, &mut families, sink)?;
        }
    }
    Ok(())
}

fn decode_symbols<'a>(bytes: &'a [u8], budget: &mut DecodeBudget) -> Result<SymbolTable<'a>, Error> {
    let mut symbols = Vec::new();
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        if number == 4 {
            budget.charge(size_of::<Option<&str>>())?;
            symbols.push(std::str::from_utf8(field.try_bytes(number)?).ok());
        }
    }
    Ok(SymbolTable(symbols))
}

/// Decodes one series at a time, reusing its buffers.
struct SeriesDecoder<'a> {
    symbols: &'a SymbolTable<'a>,
    references: Vec<u32>,
    pairs: Vec<(&'a str, &'a str)>,
    /// The labels in the label cache's encoding.
    wire_labels: Vec<u8>,
    buffers: SeriesBuffers,
}

impl SeriesDecoder<'_> {
    fn decode(
        &mut self,
        bytes: &[u8],
        budget: &mut DecodeBudget,
        families: &mut HashSet<String>,
        sink: &mut dyn SeriesSink,
    ) -> Result<(), Error> {
        budget.charge(size_of::<SeriesBatch>() + 64)?;
        let Self { symbols, references, pairs, wire_labels, buffers } = self;
        buffers.clear();
        references.clear();

        let mut metadata = None;
        let mut created_ms = 0;
        let mut packed: Cow<'_, [u8]> = Cow::Borrowed(&[]);
        let mut message = ProtoFields(bytes);
        while let Some((number, field)) = message.try_next()? {
            match (number, field) {
                // Clients usually send all references in one packed field. Defer decoding it, because a cache
                // hit does not need the list.
                (1, WireValue::Bytes(encoded)) if packed.is_empty() => packed = Cow::Borrowed(encoded),
                (1, WireValue::Bytes(encoded)) => packed.to_mut().extend_from_slice(encoded),
                (1, field) => put::raw_varint(field.try_varint(number)?, packed.to_mut()),
                (2, field) => {
                    budget.charge(size_of::<tricord_model::Sample>())?;
                    buffers.samples.push(decode_sample(field.try_bytes(number)?)?);
                }
                (3, field) => buffers.push_histogram(field.try_bytes(number)?, budget)?,
                (4, field) => match decode_exemplar(field.try_bytes(number)?, symbols, budget)? {
                    Ok(exemplar) => buffers.exemplars.push(exemplar),
                    Err(reason) => {
                        buffers.rejected_exemplars += 1;
                        buffers.reasons.push(reason);
                    }
                },
                (5, field) => metadata = Some(MetadataRefs::decode(field.try_bytes(number)?)?),
                (6, field) => created_ms = field.try_varint(number)? as i64,
                _ => {}
            }
        }

        // Older clients send one start timestamp for the entire series.
        for sample in buffers.samples.iter_mut().filter(|sample| sample.start_ms == 0) {
            sample.start_ms = created_ms;
        }
        let float_count =
            buffers.samples.iter().filter(|sample| matches!(sample.value, SampleValue::Float(_))).count();
        let is_mixed = float_count > 0 && float_count < buffers.samples.len();

        wire_labels.clear();
        let metric = symbols.encode_wire_labels(&packed, wire_labels);
        if let Some(metric) = metric
            && !is_mixed
            && buffers.is_fully_valid()
            && sink.try_push_cached(wire_labels, &buffers.data())
        {
            budget.charge(wire_labels.len())?;
            return metadata.map_or(Ok(()), |refs| refs.push_once(metric, symbols, families, budget, sink));
        }

        decode_references(1, WireValue::Bytes(&packed), references, budget)?;
        budget.charge(references.len() * size_of::<&str>())?;
        let mut validated = symbols.resolve_labels(references, pairs).and_then(|()| {
            let text_bytes: usize = pairs.iter().map(|(name, value)| name.len() + value.len()).sum();
            budget.charge(text_bytes).map_err(|error| error.to_string())?;
            normalize_series_labels(pairs)
        });
        if is_mixed && validated.is_ok() {
            validated = Err(format!("series {} has both float and histogram samples", display_labels(pairs)));
        }

        if let (Ok(()), Some(metadata)) = (&validated, metadata) {
            let name = pairs.iter().find(|(name, _)| *name == METRIC_NAME).map_or("", |(_, value)| value);
            metadata.push_once(name, symbols, families, budget, sink)?;
        }

        let wire_labels =
            (metric.is_some() && labels_equal(wire_labels, pairs)).then_some(wire_labels.as_slice());
        buffers.finish(validated.map(|()| &**pairs), wire_labels, sink);
        Ok(())
    }
}

fn decode_references(
    number: u32,
    field: WireValue<'_>,
    out: &mut Vec<u32>,
    budget: &mut DecodeBudget,
) -> Result<(), Error> {
    let reference = |value: u64| u32::try_from(value).map_err(|_| WireError::Malformed);
    match field {
        WireValue::Varint(value) => out.push(reference(value)?),
        WireValue::Bytes(packed) => {
            budget.charge(packed.len() * size_of::<u32>())?;
            let mut packed = ProtoFields(packed);
            while !packed.is_empty() {
                out.push(reference(packed.varint()?)?);
            }
        }
        _ => return Err(WireError::WrongType(number).into()),
    }
    Ok(())
}

fn decode_exemplar(
    bytes: &[u8],
    symbols: &SymbolTable<'_>,
    budget: &mut DecodeBudget,
) -> Result<Result<Exemplar, String>, Error> {
    budget.charge(size_of::<Exemplar>() + 64 + bytes.len())?;

    let mut references = Vec::new();
    let mut value = 0.0;
    let mut t_ms = 0;
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => decode_references(number, field, &mut references, budget)?,
            2 => value = field.try_double(number)?,
            3 => t_ms = field.try_varint(number)? as i64,
            _ => {}
        }
    }

    budget.charge(references.len() * size_of::<&str>())?;
    let mut pairs = Vec::new();
    let labels = symbols.resolve_labels(&references, &mut pairs).and_then(|()| {
        let text_bytes: usize = pairs.iter().map(|(name, value)| name.len() + value.len()).sum();
        budget.charge(text_bytes).map_err(|error| error.to_string())?;
        build_labels(&mut pairs)
    });
    Ok(labels.map(|labels| Exemplar { labels, t_ms, value }).map_err(|error| format!("exemplar: {error}")))
}

/// The metadata of a series, with its help text and unit as symbol references.
#[derive(Default, Clone, Copy)]
struct MetadataRefs {
    kind: MetricKind,
    help: u32,
    unit: u32,
}

impl MetadataRefs {
    fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut metadata = Self::default();
        let mut message = ProtoFields(bytes);
        while let Some((number, field)) = message.try_next()? {
            match number {
                1 => metadata.kind = MetricKind::from_number(field.try_varint(number)? as u8),
                3 => metadata.help = field.try_varint(number)? as u32,
                4 => metadata.unit = field.try_varint(number)? as u32,
                _ => {}
            }
        }
        Ok(metadata)
    }

    /// Passes the metadata to the sink, once per metric family and request.
    fn push_once(
        self,
        name: &str,
        symbols: &SymbolTable<'_>,
        families: &mut HashSet<String>,
        budget: &mut DecodeBudget,
        sink: &mut dyn SeriesSink,
    ) -> Result<(), Error> {
        let unit = symbols.get(self.unit).unwrap_or("");
        let help = symbols.get(self.help).unwrap_or("");
        if self.kind == MetricKind::Unknown && unit.is_empty() && help.is_empty() {
            return Ok(());
        }

        let family = family_name(name, self.kind);
        if !families.contains(family) {
            // Many families can reference the same long string, so charge for each copy.
            budget.charge(2 * family.len() + unit.len() + help.len() + 256)?;
            families.insert(family.to_owned());
            let metadata = MetricMetadata { kind: self.kind, unit: unit.to_owned(), help: help.to_owned() };
            sink.push_metadata(family.to_owned(), metadata);
        }
        Ok(())
    }
}

/// Returns the metric family of a series, by removing the suffix of a classic histogram or summary.
fn family_name(name: &str, kind: MetricKind) -> &str {
    let suffixes: &[&str] = match kind {
        MetricKind::Histogram | MetricKind::GaugeHistogram => &["_bucket", "_sum", "_count"],
        MetricKind::Summary => &["_sum", "_count"],
        _ => &[],
    };
    suffixes.iter().find_map(|suffix| name.strip_suffix(suffix)).filter(|n| !n.is_empty()).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::super::DecodedRequest;
    use super::*;

    #[test]
    fn label_references_are_charged_before_they_are_resolved() {
        let (mut series, mut request) = (Vec::new(), Vec::new());
        put::bytes(1, &[0].repeat(100_000), &mut series);
        put::bytes(4, b"", &mut request);
        put::bytes(5, &series, &mut request);
        let result = decode(&request, &mut DecodeBudget::new(1 << 20), &mut DecodedRequest::default());
        assert!(matches!(result, Err(Error::TooLarge(_))), "{result:?}");
    }
}
