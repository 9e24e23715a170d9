//! Decodes Pyroscope's `push.v1.PushRequest`: a list of series, each with labels and pprof uploads.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use tricord_model::Labels;
use tricord_model::protobuf::{ProtoFields, for_each_message, put};

use super::labels::check_label_count;
use super::params::UploadParams;
use super::{DecodedProfile, ProfileSink};
use crate::decode::json::{JsonReader, JsonToken};
use crate::error::Error;

/// Maximum number of invalid uploads in a request. The sink does not charge for the work of decoding them.
const MAX_INVALID_UPLOADS: usize = 10;

/// Decodes a protobuf request. `decode_upload` decodes each pprof message, which may be compressed. An invalid
/// upload is rejected, and the other uploads are kept.
///
/// # Errors
/// [`Error::Invalid`] if the request is malformed, and any other error of `decode_upload` or the sink.
pub fn decode(
    request: &[u8],
    arrival_ns: i64,
    sink: &mut dyn ProfileSink,
    mut decode_upload: impl FnMut(&[u8], &UploadParams) -> Result<DecodedProfile, Error>,
) -> Result<(), Error> {
    let mut invalid_uploads = 0;
    for_each_message(request, 1, |series| {
        let mut pairs = Vec::new();
        for_each_message(series, 1, |label| {
            let [name, value] = read_pair(label)?;
            pairs.push((String::from_utf8_lossy(name), String::from_utf8_lossy(value)));
            check_label_count(pairs.len())
        })?;

        // Building a label set from unsorted pairs takes quadratic time.
        pairs.sort();
        let labels = Labels::from_pairs(pairs.iter().map(|(name, value)| (&**name, &**value)));
        let mut params = UploadParams::new(labels, arrival_ns);

        for_each_message(series, 2, |upload| {
            let [pprof, id] = read_pair(upload)?;
            params.client_id = String::from_utf8_lossy(id).into_owned();
            match decode_upload(pprof, &params) {
                Err(Error::Invalid(reason)) if invalid_uploads < MAX_INVALID_UPLOADS => {
                    invalid_uploads += 1;
                    sink.reject_profile(reason);
                    Ok(())
                }
                result => sink.push_profile(result?),
            }
        })
    })
}

/// Returns the length-delimited fields 1 and 2.
fn read_pair(message: &[u8]) -> Result<[&[u8]; 2], Error> {
    let mut pair: [&[u8]; 2] = [&[], &[]];
    let mut fields = ProtoFields(message);
    while let Some((number, value)) = fields.try_next()? {
        if let 1 | 2 = number {
            pair[number as usize - 1] = value.try_bytes(number)?;
        }
    }
    Ok(pair)
}

/// The type of a field in the JSON encoding.
#[derive(Clone, Copy)]
enum FieldType {
    Text,
    Base64,
    Messages(&'static [JsonField]),
}

/// The JSON name, number and type of a field.
type JsonField = (&'static str, u32, FieldType);

const LABEL: &[JsonField] = &[("name", 1, FieldType::Text), ("value", 2, FieldType::Text)];
const UPLOAD: &[JsonField] = &[
    ("rawProfile", 1, FieldType::Base64),
    ("raw_profile", 1, FieldType::Base64),
    ("ID", 2, FieldType::Text),
    ("id", 2, FieldType::Text),
];
const SERIES: &[JsonField] =
    &[("labels", 1, FieldType::Messages(LABEL)), ("samples", 2, FieldType::Messages(UPLOAD))];
const REQUEST: &[JsonField] = &[("series", 1, FieldType::Messages(SERIES))];

/// Converts a JSON request to protobuf. Unknown fields are ignored.
///
/// # Errors
/// [`Error::Invalid`] if the text is not JSON or a field has the wrong type.
pub fn json_to_protobuf(text: &str) -> Result<Vec<u8>, Error> {
    let mut json = JsonReader::new(text);
    let request = convert_message(&mut json, REQUEST)?;
    json.expect_end()?;
    Ok(request)
}

/// Converts one object. The recursion follows `fields`, so the input cannot deepen it.
fn convert_message(json: &mut JsonReader<'_>, fields: &[JsonField]) -> Result<Vec<u8>, Error> {
    let invalid = |reason: &str| Error::Invalid(format!("invalid push request: {reason}"));
    if json.next_token()? != JsonToken::Object {
        return Err(invalid("expected a JSON object"));
    }

    let mut message = Vec::new();
    let mut is_first = true;
    while let Some(key) = json.next_member(&mut is_first)? {
        let key = key.unescape();
        let Some(&(name, number, field_type)) = fields.iter().find(|field| key == field.0) else {
            json.skip_value()?;
            continue;
        };

        match (field_type, json.next_token()?) {
            (_, JsonToken::Null) => {}
            (FieldType::Text, JsonToken::String(text)) => {
                put::bytes(number, text.unescape().as_bytes(), &mut message);
            }
            (FieldType::Base64, JsonToken::String(text)) => {
                let text = text.unescape();
                let text = text.trim_end_matches('=');
                let bytes = STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text));
                let bytes = bytes.map_err(|_| invalid(&format!("{name} is not valid base64")))?;
                put::bytes(number, &bytes, &mut message);
            }
            (FieldType::Messages(nested), JsonToken::Array) => {
                let mut is_first = true;
                while json.next_element(&mut is_first)? {
                    put::bytes(number, &convert_message(json, nested)?, &mut message);
                }
            }
            _ => return Err(invalid(&format!("{name} has the wrong JSON type"))),
        }
    }

    Ok(message)
}
