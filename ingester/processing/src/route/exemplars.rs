//! Applies masks and `labeldrop` rules to exemplars, whose labels often repeat what was removed from a series.

use tricord_model::{Exemplar, Labels};

use super::ShardRouter;
use crate::decode::logs::append_key;
use crate::log_rules::is_identifier;

impl ShardRouter {
    /// Returns the exemplars to store, or `None` if no rule can change them.
    #[inline]
    pub(super) fn rewrite_exemplars(&mut self, exemplars: &[Exemplar]) -> Option<Vec<Exemplar>> {
        let has_rules = self.exemplar_masks.is_some() || self.write_rules.is_some();
        (has_rules && !exemplars.is_empty()).then(|| self.apply_exemplar_rules(exemplars))
    }

    #[inline(never)]
    fn apply_exemplar_rules(&mut self, exemplars: &[Exemplar]) -> Vec<Exemplar> {
        let mut exemplars = exemplars.to_vec();
        exemplars.iter_mut().for_each(|exemplar| self.drop_exemplar_labels(exemplar));
        if let Some(masks) = &mut self.exemplar_masks {
            let rejected = &mut self.routed.invalid;
            exemplars.retain_mut(|exemplar| masks.mask_exemplar(&mut exemplar.labels, rejected));
        }
        exemplars
    }

    fn drop_exemplar_labels(&self, exemplar: &mut Exemplar) {
        let Some(request) = &self.write_rules else { return };
        let is_dropped = |(name, value): (&str, &str)| {
            // OTLP's attribute names are translated in series, but not in exemplars.
            let mut translated = String::new();
            append_key(name, false, &mut translated);
            (request.rules.drops_label(name) || request.rules.drops_label(&translated))
                && !is_identifier(name, value)
        };

        if exemplar.labels.iter().any(is_dropped) {
            exemplar.labels = Labels::from_pairs(exemplar.labels.iter().filter(|pair| !is_dropped(*pair)));
        }
    }
}
