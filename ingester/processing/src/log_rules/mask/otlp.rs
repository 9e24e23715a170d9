//! Applies a mask to an encoded span, resource or scope. Only the messages that the prefilters cannot rule out
//! are parsed, and only those that change are copied. A canonical encoding stays canonical.

use std::ptr;

use tricord_model::protobuf::{ProtoFields, WireValue, key_and_value, put};
use tricord_otlp::schema::{ANY_VALUE, ARRAY_VALUE, FieldKind, KEY_VALUE, MessageSchema, RESOURCE};

use super::value::{Coverage, Masker, ValueContext};
use crate::decode::json::format_float;
use crate::decode::logs::otlp::is_label_attribute;
use crate::error::Error;

/// Field number of `AnyValue.string_value`.
const STRING_VALUE: u32 = 1;

impl Masker<'_> {
    /// Masks every string in a validated message.
    pub(crate) fn mask_otlp(
        &mut self,
        schema: &'static MessageSchema,
        message: &[u8],
    ) -> Result<Option<Vec<u8>>, Error> {
        self.state.name.clear();
        self.mask_message(schema, message, ValueContext::new(self.mask.metadata_coverage))
    }

    fn may_change_message(&self, message: &[u8], coverage: Coverage) -> bool {
        let filter = &self.mask.prefilter;
        let may_match =
            || filter.is_found(message) || filter.may_be_escaped(message) || filter.may_be_in_varint(message);

        coverage == Coverage::Named
            || (coverage == Coverage::Implicit && may_match())
            || self.mask.may_contain_field(message)
    }

    fn mask_message(
        &mut self,
        schema: &'static MessageSchema,
        message: &[u8],
        mut context: ValueContext,
    ) -> Result<Option<Vec<u8>>, Error> {
        if !self.may_change_message(message, context.coverage) {
            return Ok(None);
        }

        let name_bytes = self.state.name.len();
        if ptr::eq(schema, &ARRAY_VALUE) {
            context.array_root = self.state.inner_name_offset();
        } else if ptr::eq(schema, &KEY_VALUE) {
            context = self.enter_field(&String::from_utf8_lossy(key_and_value(message).0), context);
        }

        let mut out: Option<Vec<u8>> = None;
        let mut fields = ProtoFields(message);
        let mut start = 0;
        while let Some((number, value)) = fields.try_next()? {
            let end = message.len() - fields.0.len();
            if let Some(masked) = self.mask_proto_field(schema, number, value, context)? {
                let out = out.get_or_insert_with(|| message[..start].to_vec());
                let is_value = ptr::eq(schema, &ANY_VALUE);
                let is_repeated = schema.field_by_number(number).is_some_and(|field| field.repeated);
                let is_number = !matches!(value, WireValue::Bytes(_));
                if is_value || is_repeated || !masked.is_empty() {
                    put::bytes(if is_number { STRING_VALUE } else { number }, &masked, out);
                }
            } else if let Some(out) = &mut out {
                out.extend_from_slice(&message[start..end]);
            }
            start = end;
        }

        self.state.name.truncate(name_bytes);
        Ok(out)
    }

    /// Returns the new content of a field. A number or a boolean becomes text.
    fn mask_proto_field(
        &mut self,
        schema: &'static MessageSchema,
        number: u32,
        value: WireValue<'_>,
        mut context: ValueContext,
    ) -> Result<Option<Vec<u8>>, Error> {
        let Some(field) = schema.field_by_number(number) else { return Ok(None) };
        let is_value = ptr::eq(schema, &ANY_VALUE);
        let is_named_value = is_value && context.coverage == Coverage::Named;

        let text = match field.kind {
            FieldKind::Message(inner) => {
                // These attributes are the stream labels of logs, and must stay equal to them.
                if ptr::eq(schema, &RESOURCE) && is_label_attribute(key_and_value(value.bytes()).0) {
                    context.coverage = self.mask.label_coverage;
                }
                return self.mask_message(inner, value.bytes(), context);
            }
            FieldKind::Str | FieldKind::Bytes if ptr::eq(schema, &KEY_VALUE) => {
                return Ok(self.mask_key(&String::from_utf8_lossy(value.bytes()))?.map(String::into_bytes));
            }
            FieldKind::Str | FieldKind::Bytes => String::from_utf8_lossy(value.bytes()),
            FieldKind::Varint if is_value => (value.number() as i64).to_string().into(),
            FieldKind::Double if is_named_value => format_float(f64::from_bits(value.number())).into(),
            FieldKind::Bool if is_named_value => (value.number() != 0).to_string().into(),
            _ => return Ok(None),
        };
        Ok(self.mask_value(&text, context)?.map(String::into_bytes))
    }
}
