//! The `ProfilesDictionary` that all profiles of an OTLP request share, and checked access to messages.

use std::borrow::Cow;

use tricord_model::TraceId;
use tricord_model::protobuf::{self, ProtoFields, WireValue, for_each_message};
use tricord_profile::SpanRef;

use crate::decode::expansion_budget::ExpansionBudget;
use crate::error::Error;

/// The tables of the dictionary, in the order of their field numbers.
#[derive(Clone, Copy, Debug)]
pub(super) enum DictionaryTable {
    Mapping,
    Location,
    Function,
    Link,
    String,
    Attribute,
    Stack,
}

/// The encoded entries of each table.
#[derive(Debug, Default)]
pub(super) struct Dictionary<'a> {
    tables: [Vec<&'a [u8]>; 7],
}

impl<'a> Dictionary<'a> {
    /// Indexes the dictionary of a request.
    pub(super) fn parse(request: &'a [u8], budget: &mut ExpansionBudget) -> Result<Self, Error> {
        let mut dictionary = Self::default();
        for_each_message::<Error>(request, 2, |message| {
            let mut fields = ProtoFields(message);
            while let Some((number, value)) = fields.try_next()? {
                if let Some(table) = dictionary.tables.get_mut(number as usize - 1) {
                    budget.charge_entry()?;
                    table.push(value.try_bytes(number)?);
                }
            }
            Ok(())
        })?;
        Ok(dictionary)
    }

    /// Returns an encoded entry. Index 0 means "not set", so it is valid even in an empty table.
    pub(super) fn entry(
        &self,
        table: DictionaryTable,
        index: u64,
        budget: &mut ExpansionBudget,
    ) -> Result<&'a [u8], Error> {
        let entries = &self.tables[table as usize];
        let entry: &'a [u8] = match usize::try_from(index).ok().and_then(|index| entries.get(index).copied())
        {
            Some(entry) => entry,
            None if index == 0 => &[],
            None => {
                return Err(Error::Invalid(format!(
                    "index {} is out of range for the {} table of the dictionary",
                    index.cast_signed(),
                    format!("{table:?}").to_lowercase()
                )));
            }
        };

        // A lookup takes time even if the entry is empty.
        budget.charge_bytes(size_of::<&[u8]>() + entry.len())?;
        Ok(entry)
    }

    /// Returns a string, with invalid UTF-8 replaced.
    pub(super) fn string(&self, index: u64, budget: &mut ExpansionBudget) -> Result<Cow<'a, str>, Error> {
        Ok(String::from_utf8_lossy(self.entry(DictionaryTable::String, index, budget)?))
    }

    /// Returns the type and unit of a `ValueType`.
    pub(super) fn value_type(
        &self,
        message: &[u8],
        budget: &mut ExpansionBudget,
    ) -> Result<(Cow<'a, str>, Cow<'a, str>), Error> {
        let [name, unit] = read_fields(message)?;
        Ok((self.string(name.number(), budget)?, self.string(unit.number(), budget)?))
    }

    /// Returns the span of a `Link`, or `None` if both IDs are missing or zero.
    pub(super) fn span(&self, index: u64, budget: &mut ExpansionBudget) -> Result<Option<SpanRef>, Error> {
        let [trace_id, span_id] = read_fields(self.entry(DictionaryTable::Link, index, budget)?)?;
        let span = SpanRef {
            trace_id: TraceId(parse_id(trace_id.bytes(), "trace")?),
            span_id: parse_id(span_id.bytes(), "span")?,
        };
        Ok((span != SpanRef::default()).then_some(span))
    }

    /// Returns the key and value of an entry of the attribute table, or `None` unless the value is a string.
    /// Numbers, such as thread IDs and sizes, would create too many series.
    pub(super) fn string_attribute(
        &self,
        index: u64,
        budget: &mut ExpansionBudget,
    ) -> Result<Option<Attribute<'a>>, Error> {
        let [key, value] = read_fields(self.entry(DictionaryTable::Attribute, index, budget)?)?;
        let Some(value) = self.string_value(value.bytes(), budget)? else { return Ok(None) };
        Ok(Some((self.string(key.number(), budget)?, value)))
    }

    /// Returns the key and value of a `KeyValue`, or `None` unless the value is a scalar.
    pub(super) fn scalar_attribute(
        &self,
        pair: &'a [u8],
        budget: &mut ExpansionBudget,
    ) -> Result<Option<Attribute<'a>>, Error> {
        let [key, value, key_index] = read_fields(pair)?;
        let key = match key.bytes() {
            [] => self.string(key_index.number(), budget)?,
            key => String::from_utf8_lossy(key),
        };
        let value = self.string_value(value.bytes(), budget)?.or_else(|| protobuf::value_text(pair));
        Ok(value.map(|value| (key, value)))
    }

    /// Returns the string of an `AnyValue`, which is either inline or in the string table.
    fn string_value(
        &self,
        value: &'a [u8],
        budget: &mut ExpansionBudget,
    ) -> Result<Option<Cow<'a, str>>, Error> {
        Ok(match ProtoFields(value).try_next()? {
            Some((1, text)) => Some(String::from_utf8_lossy(text.try_bytes(1)?)),
            Some((8, index)) => Some(self.string(index.try_varint(8)?, budget)?),
            _ => None,
        })
    }
}

/// The key and value of an attribute.
pub(super) type Attribute<'a> = (Cow<'a, str>, Cow<'a, str>);

/// Parses an ID of `N` bytes. A missing ID is all zeros.
pub(super) fn parse_id<const N: usize>(bytes: &[u8], name: &str) -> Result<[u8; N], Error> {
    if bytes.is_empty() {
        return Ok([0; N]);
    }
    <[u8; N]>::try_from(bytes)
        .map_err(|_| Error::Invalid(format!("{name} ID has {} bytes instead of {N}", bytes.len())))
}

/// Returns the last value of each of the fields 1 to `N`. A missing field is 0 or empty.
pub(super) fn read_fields<const N: usize>(message: &[u8]) -> Result<[WireValue<'_>; N], Error> {
    let mut values = [WireValue::Varint(0); N];
    let mut fields = ProtoFields(message);
    while let Some((number, value)) = fields.try_next()? {
        if let Some(slot) = values.get_mut(number as usize - 1) {
            *slot = value;
        }
    }
    Ok(values)
}

/// Calls `visit` with each integer of the repeated field `number`, whether or not it is packed.
pub(super) fn for_each_varint(
    message: &[u8],
    number: u32,
    mut visit: impl FnMut(u64) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut fields = ProtoFields(message);
    while let Some((field, value)) = fields.try_next()? {
        match value {
            _ if field != number => {}
            WireValue::Bytes(packed) => {
                let mut packed = ProtoFields(packed);
                while !packed.is_empty() {
                    visit(packed.varint()?)?;
                }
            }
            _ => visit(value.try_varint(number)?)?,
        }
    }
    Ok(())
}
