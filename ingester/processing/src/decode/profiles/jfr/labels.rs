//! The `labels` part that Pyroscope's Java SDK uploads with a recording.
//!
//! It is a protobuf message with two maps: contexts by ID (field 1) and strings by ID (field 2). A context is a
//! map from the string ID of a label name to the string ID of its value (field 1).

use foldhash::HashMap;
use tricord_model::protobuf::{self, ProtoFields};

use crate::decode::expansion_budget::ExpansionBudget;
use crate::error::Error;

/// The label sets and strings that events refer to in their `contextId` and `spanName` fields.
#[derive(Debug, Default)]
pub(super) struct LabelContexts<'a> {
    contexts: HashMap<u64, &'a [u8]>,
    strings: HashMap<u64, &'a str>,
}

impl<'a> LabelContexts<'a> {
    pub(super) fn parse(message: &'a [u8], budget: &mut ExpansionBudget) -> Result<Self, Error> {
        let mut parsed = Self::default();
        let mut fields = ProtoFields(message);
        let invalid = |error| Error::Invalid(format!("JFR labels are not a valid protobuf message: {error}"));
        while let Some((number, value)) = fields.try_next().map_err(invalid)? {
            if number > 2 {
                continue;
            }
            budget.charge_entry()?;
            let entry = value.try_bytes(number).map_err(invalid)?;
            let id = protobuf::number(entry, 1);
            if number == 1 {
                parsed.contexts.insert(id, protobuf::bytes(entry, 2));
            } else {
                parsed.strings.insert(id, protobuf::text(entry, 2));
            }
        }
        Ok(parsed)
    }

    /// Returns the labels of an event. Unknown IDs give no label, because the part is optional.
    pub(super) fn resolve(
        &self,
        context_id: u64,
        span_name_id: u64,
        budget: &mut ExpansionBudget,
    ) -> Result<Vec<(&'a str, &'a str)>, Error> {
        let string = |id: u64| self.strings.get(&id).copied().filter(|string| id != 0 && !string.is_empty());
        let context: &[u8] = self.contexts.get(&context_id).copied().unwrap_or_default();
        budget.charge_bytes(context.len())?;
        let mut labels: Vec<(&'a str, &'a str)> = protobuf::messages(context, 1)
            .filter_map(|pair| string(protobuf::number(pair, 1)).zip(string(protobuf::number(pair, 2))))
            .collect();
        labels.extend(string(span_name_id).map(|name| ("span_name", name)));
        budget.charge_bytes(labels.iter().map(|(name, value)| name.len() + value.len()).sum())?;
        Ok(labels)
    }
}
