//! Converts stored attribute values to the strings of a [`TagAttribute`].

use std::borrow::Cow;
use std::cell::OnceCell;

use smallvec::SmallVec;
use tricord_storage::traces::CellValue;
use tricord_traceql::ast::TagAttribute;
use tricord_traceql::spans::AttributeValues;
use tricord_traceql::value::Value;

use super::view::{self, ScalarValue, ScalarValues};

/// Converts the values of one tag.
pub(super) struct TagConverter<'t> {
    /// See [`TagAttribute::operand`].
    operand: Option<Cow<'t, str>>,
    /// The operand as a JSON array or object. It is parsed for the first value that needs it.
    json: OnceCell<Option<serde_json::Value>>,
}

impl<'t> TagConverter<'t> {
    pub(super) fn new(tag: &'t TagAttribute) -> Self {
        Self { operand: tag.operand.as_deref().map(Cow::Borrowed), json: OnceCell::new() }
    }

    pub(super) fn into_owned(self) -> TagConverter<'static> {
        TagConverter { operand: self.operand.map(|text| Cow::Owned(text.into_owned())), json: self.json }
    }

    /// Converts a value of a column.
    #[inline]
    pub(super) fn convert_cell<'a>(&self, cell: CellValue<'a>) -> AttributeValues<'a> {
        let scalar = match cell {
            CellValue::Absent => return AttributeValues::default(),
            CellValue::Text(text) => return Value::text(text).into(),
            CellValue::Bytes(any_value) => return self.convert_encoded(std::iter::once(any_value)),
            CellValue::Int(number) => ScalarValue::Int(number),
            CellValue::Float(number) => ScalarValue::Float(number),
            CellValue::Bool(flag) => ScalarValue::Bool(flag),
        };
        self.convert_scalar(scalar).unwrap_or(Value::Nil).into()
    }

    /// Converts the encoded `AnyValue`s of all attributes that have the tag's key.
    pub(super) fn convert_encoded<'a>(
        &self,
        any_values: impl Iterator<Item = &'a [u8]>,
    ) -> AttributeValues<'a> {
        let mut scalars = ScalarValues::new();
        for any_value in any_values {
            view::push_scalars(any_value, &mut scalars);
            // Jaeger displays an array as one string, and users search for that string.
            if self.operand.is_some() && view::is_list(any_value) {
                scalars.push(ScalarValue::Other(any_value));
            }
        }

        let items: SmallVec<[Value<'a>; 1]> =
            scalars.into_iter().filter_map(|scalar| self.convert_scalar(scalar)).collect();
        AttributeValues { is_list: items.len() > 1, items }
    }

    fn convert_scalar<'a>(&self, scalar: ScalarValue<'a>) -> Option<Value<'a>> {
        match (scalar, self.operand.as_deref()) {
            (ScalarValue::Text(text), _) => Some(Value::text(text)),
            (_, Some(operand)) => {
                self.spells(operand, scalar).then(|| Value::Text(operand.to_owned().into()))
            }
            (_, None) => Some(Value::Text(scalar.to_string().into())),
        }
    }

    /// Returns whether `operand` equals `value` if it is parsed as the type of `value`, as in Jaeger's storage backends.
    fn spells(&self, operand: &str, value: ScalarValue<'_>) -> bool {
        match value {
            ScalarValue::Text(text) => operand == text,
            ScalarValue::Int(number) => operand.parse::<i64>() == Ok(number),
            ScalarValue::Float(number) => operand
                .parse::<f64>()
                .is_ok_and(|expected| expected == number || (expected.is_nan() && number.is_nan())),
            ScalarValue::Bool(flag) => operand.eq_ignore_ascii_case(if flag { "true" } else { "false" }),
            ScalarValue::Other(any_value) if operand.starts_with(['[', '{']) => {
                let json = self.json.get_or_init(|| serde_json::from_str(operand).ok());
                json.as_ref().is_some_and(|json| view::equals_json(any_value, json))
            }
            ScalarValue::Other(_) => false,
        }
    }
}
