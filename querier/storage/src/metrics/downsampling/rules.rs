//! Records in a generation the rules that compaction has applied, so that cleanup does not rewrite it again.

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::downsampling::{DownsamplingCutoff, format_interval};

use crate::Error;
use crate::generation::GenerationReader;
use crate::keys::{self, KeySection};

/// The format version of a generation's list of applied rules.
const VERSION: u8 = 1;

/// Returns the text that identifies a rule in a generation, such as `5m{job="api"}`.
pub(crate) fn rule_text(rule: &DownsamplingCutoff) -> String {
    let matchers: Vec<String> = rule.matchers.iter().map(ToString::to_string).collect();
    format!("{}{{{}}}", format_interval(rule.interval_ms), matchers.join(","))
}

/// Encodes the rules that have been applied to a generation.
pub(crate) fn encode_rules(rules: &[DownsamplingCutoff]) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    let out = &mut Writer::new(&mut bytes);
    out.u64(rules.len() as u64);
    rules.iter().for_each(|rule| out.str(&rule_text(rule)));
    bytes
}

fn decode_rules(bytes: &[u8]) -> Result<Vec<String>, CodecError> {
    let input = &mut Reader::new(bytes);
    if input.u8()? != VERSION {
        return Err(CodecError::Invalid(
            "list of applied downsampling rules has an unknown format version; it may have been written by \
             a newer Tricord version",
        ));
    }
    (0..input.count(1)?).map(|_| Ok(input.str()?.to_owned())).collect()
}

impl GenerationReader<'_> {
    /// Returns the text of each downsampling rule that has been applied to this generation.
    pub(crate) fn applied_downsampling_rules(&self) -> Result<Vec<String>, Error> {
        let key = keys::section(self.prefix(), KeySection::DownsamplingRules);
        let Some(bytes) = self.get(keys::INDEX, &key)? else { return Ok(Vec::new()) };
        self.attribute_corruption(decode_rules(&bytes).map_err(Error::from))
    }
}
