//! Applies the masks that list `spans` or `exemplars` in their `signals`. They run before routing, so all
//! protocols and everything that is derived from a span see the result.

use std::sync::Arc;

use bytes::Bytes;
use tricord_model::{Labels, SpanRecord, Tenant};
use tricord_otlp::schema::{MessageSchema, RESOURCE, SCOPE, SPAN};

use super::LogRules;
use super::apply::{CompiledRule, RuleAction};
use super::file::MaskSignal;
use super::mask::{MaskState, Masker};
use crate::error::Error;
use crate::outcome::Rejections;

/// Maximum size of the replacements in one request's spans or exemplars.
const MAX_REPLACEMENT_BYTES: usize = 64 << 20;

/// The masks of one tenant and signal, with their state during a request.
#[derive(Debug)]
pub(crate) struct SignalMasks {
    rules: Vec<Arc<CompiledRule>>,
    state: MaskState,
}

/// The last resource or scope and its masked encoding. Consecutive spans usually share both.
#[derive(Default)]
struct LastMessage {
    original: Bytes,
    masked: Bytes,
}

impl SignalMasks {
    /// Returns `None` if no mask applies.
    pub(crate) fn new(rules: &LogRules, tenant: &Tenant, signal: MaskSignal) -> Option<Self> {
        let applies = |rule: &&Arc<CompiledRule>| {
            rule.applies_to(tenant)
                && matches!(&rule.action, RuleAction::Mask(mask) if mask.has_signal(signal))
        };
        let rules: Vec<_> = rules.steps.iter().map(|step| &step.rule).filter(applies).cloned().collect();

        (!rules.is_empty()).then(|| Self { rules, state: MaskState::new(MAX_REPLACEMENT_BYTES) })
    }

    /// Masks `spans`, and removes and counts those whose replacements exceed the limit.
    pub(crate) fn mask_spans(&mut self, spans: &mut Vec<SpanRecord>, rejected: &mut Rejections) {
        // The reasons quote span names, and the usage API shows them.
        rejected.reasons.retain_mut(|reason| self.mask_string(reason).is_ok());

        let (mut resource, mut scope) = (LastMessage::default(), LastMessage::default());
        let received = spans.len();
        spans.retain_mut(|span| self.mask_span(span, &mut resource, &mut scope).is_ok());

        if spans.len() < received {
            rejected.spans += (received - spans.len()) as u64;
            rejected.add_reason(limit_reason());
        }
    }

    /// Masks the labels of an exemplar. Returns false and counts it if its replacements exceed the limit.
    pub(crate) fn mask_exemplar(&mut self, labels: &mut Labels, rejected: &mut Rejections) -> bool {
        let is_masked = self.apply(labels, |masker, labels| masker.mask_labels(labels)).is_ok();
        if !is_masked {
            rejected.exemplars += 1;
            rejected.add_reason(limit_reason());
        }
        is_masked
    }

    fn mask_span(
        &mut self,
        span: &mut SpanRecord,
        resource: &mut LastMessage,
        scope: &mut LastMessage,
    ) -> Result<(), Error> {
        self.mask_shared(&RESOURCE, &mut span.resource, resource)?;
        self.mask_shared(&SCOPE, &mut span.scope, scope)?;
        self.mask_string(&mut span.resource_schema_url)?;
        self.mask_string(&mut span.scope_schema_url)?;
        self.mask_message(&SPAN, &mut span.span)
    }

    fn mask_shared(
        &mut self,
        schema: &'static MessageSchema,
        message: &mut Bytes,
        last: &mut LastMessage,
    ) -> Result<(), Error> {
        if *message != last.original {
            let mut masked = message.clone();
            self.mask_message(schema, &mut masked)?;
            *last = LastMessage { original: message.clone(), masked };
        }

        // An unchanged message needs no new reference.
        if last.masked.as_ptr() != last.original.as_ptr() {
            *message = last.masked.clone();
        }
        Ok(())
    }

    fn mask_message(&mut self, schema: &'static MessageSchema, message: &mut Bytes) -> Result<(), Error> {
        self.apply(message, |masker, message| Ok(masker.mask_otlp(schema, message)?.map(Bytes::from)))
    }

    fn mask_string(&mut self, text: &mut String) -> Result<(), Error> {
        self.apply(text, |masker, text| masker.mask_unnamed(text))
    }

    /// Calls `mask` for each rule, and replaces `value` with its results.
    fn apply<T>(
        &mut self,
        value: &mut T,
        mask: impl Fn(&mut Masker<'_>, &T) -> Result<Option<T>, Error>,
    ) -> Result<(), Error> {
        for rule in &self.rules {
            if let RuleAction::Mask(regex_mask) = &rule.action
                && let Some(masked) = mask(&mut Masker::new(regex_mask, &mut self.state), value)?
            {
                *value = masked;
                rule.records.inc();
            }
        }
        Ok(())
    }
}

fn limit_reason() -> String {
    format!(
        "the replacements of masks exceed {} MiB; send smaller requests or shorten `replace`",
        MAX_REPLACEMENT_BYTES >> 20
    )
}
