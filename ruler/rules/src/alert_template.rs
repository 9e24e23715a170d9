//! Label and annotation templates of alerting rules.

use std::cell::Cell;
use std::collections::BTreeMap;

use tricord_model::Labels;
use tricord_template::{PrometheusTemplate, QuerySample, TemplateData};

use crate::settings::EvaluationSettings;
use crate::vector_element::{TemplateQueryFn, VectorElement};

/// Maximum total size of the expanded labels and annotations of one rule in one evaluation. Each template has
/// its own output limit, but a rule can have many alerts.
const MAX_OUTPUT_BYTES: usize = 64 << 20;

/// A parsed label or annotation template.
#[derive(Clone, Debug)]
pub(crate) struct AlertTemplate {
    source: String,
    /// `None` if the source has no template actions, which is the case for most labels.
    template: Option<PrometheusTemplate>,
}

/// The parsed template is derived from the source, so comparing the source is sufficient.
impl PartialEq for AlertTemplate {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl AlertTemplate {
    /// Parses a template of the alerting rule named `alert`.
    pub(crate) fn parse(alert: &str, source: &str) -> Result<Self, String> {
        let parse_template = || {
            PrometheusTemplate::parse(&format!("__alert_{alert}"), source).map_err(|error| error.to_string())
        };
        let template = if source.contains("{{") { Some(parse_template()?) } else { None };
        Ok(Self { source: source.to_owned(), template })
    }
}

/// The template inputs that all alerts of one rule evaluation share.
pub(crate) struct TemplateContext<'a> {
    pub(crate) settings: &'a EvaluationSettings,
    pub(crate) now_ms: i64,
    pub(crate) query: TemplateQueryFn<'a>,
    pub(crate) budget: ByteBudget,
}

/// The remaining bytes of template output for one rule evaluation.
#[derive(Debug)]
pub(crate) struct ByteBudget(Cell<usize>);

impl Default for ByteBudget {
    fn default() -> Self {
        Self(Cell::new(MAX_OUTPUT_BYTES))
    }
}

impl ByteBudget {
    /// Calls `render` and charges its output to the budget. Returns `None` if the output does not fit, and
    /// for every call after that.
    fn try_consume(&self, render: impl FnOnce() -> String) -> Option<String> {
        let remaining = Some(self.0.get()).filter(|remaining| *remaining > 0)?;
        let text = render();
        let rest = remaining.checked_sub(text.len());
        self.0.set(rest.unwrap_or_default());
        rest.map(|_| text)
    }
}

/// Expands templates for one series of a query result.
pub(crate) struct TemplateExpander<'a> {
    sample: &'a VectorElement,
    labels: BTreeMap<String, String>,
    context: &'a TemplateContext<'a>,
}

impl<'a> TemplateExpander<'a> {
    pub(crate) fn new(sample: &'a VectorElement, context: &'a TemplateContext<'a>) -> Self {
        Self { sample, labels: as_map(&sample.labels), context }
    }

    /// Expands the label templates.
    ///
    /// # Errors
    /// If the budget is exhausted. Labels identify the alert, so they cannot be omitted.
    pub(crate) fn expand_labels(
        &self,
        templates: &[(String, AlertTemplate)],
    ) -> Result<BTreeMap<String, String>, String> {
        let expand_one = |(name, alert_template): &(String, AlertTemplate)| {
            Some((name.clone(), self.expand_within_budget(alert_template)?))
        };
        templates.iter().map(expand_one).collect::<Option<_>>().ok_or_else(budget_exceeded_message)
    }

    /// Expands the annotation templates. An annotation that exceeds the budget is replaced by an error
    /// message.
    pub(crate) fn expand_annotations(
        &self,
        templates: &[(String, AlertTemplate)],
    ) -> BTreeMap<String, String> {
        let expand_one = |alert_template: &AlertTemplate| {
            self.expand_within_budget(alert_template)
                .unwrap_or_else(|| format!("<{}>", budget_exceeded_message()))
        };
        templates.iter().map(|(name, alert_template)| (name.clone(), expand_one(alert_template))).collect()
    }

    /// Returns `None` if the budget is exhausted. A failing template expands to its error message, so that
    /// the alert still fires.
    fn expand_within_budget(&self, alert_template: &AlertTemplate) -> Option<String> {
        self.context.budget.try_consume(|| match &alert_template.template {
            None => alert_template.source.clone(),
            Some(template) => self.expand(template),
        })
    }

    fn expand(&self, template: &PrometheusTemplate) -> String {
        let TemplateContext { settings, now_ms, query, .. } = self.context;
        let to_template_sample =
            |element: VectorElement| QuerySample { labels: as_map(&element.labels), value: element.value };
        let data = TemplateData {
            labels: &self.labels,
            value: self.sample.value.clone(),
            external_labels: &settings.external_labels,
            external_url: &settings.external_url,
            now_ms: *now_ms,
            query: &|text| Ok(query(text)?.into_iter().map(to_template_sample).collect()),
        };
        template.expand(&data).unwrap_or_else(|error| format!("<error expanding template: {error}>"))
    }
}

fn budget_exceeded_message() -> String {
    format!(
        "the labels and annotations of the rule's alerts exceed the limit of {} MiB in total",
        MAX_OUTPUT_BYTES >> 20
    )
}

fn as_map(labels: &Labels) -> BTreeMap<String, String> {
    labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
