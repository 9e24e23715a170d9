//! Parses and validates rule files and single rule groups, collecting all errors instead of stopping at the
//! first.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::METRIC_NAME;
use tricord_yaml::{Document, Fields, Node, Place, Reader};

use super::{Alerting, Rule, RuleError, RuleFile, RuleGroup, RuleKind, kubernetes};
use crate::expression::{Expression, Language};
use crate::text::Text;

/// Options for parsing a rule file.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadOptions {
    /// Whether to ignore unknown fields instead of rejecting them.
    pub ignore_unknown_fields: bool,
}

const GROUP_FIELDS: [&str; 10] = [
    "name",
    "interval",
    "query_offset",
    "limit",
    "labels",
    "rules",
    "source_tenants",
    "evaluation_delay",
    "align_evaluation_time_on_interval",
    "language",
];

const RULE_FIELDS: [&str; 8] =
    ["record", "alert", "expr", "for", "keep_firing_for", "labels", "annotations", "language"];

const AMBIGUOUS_LANGUAGE: &str = "the expression names no metric and is valid in both PromQL and LogQL; \
    set `language: logql` or `language: promql` on the rule or its group";

/// A string map that also records the source position of each value.
type Pairs = BTreeMap<String, (String, Place)>;

impl RuleFile {
    /// Parses a Prometheus rule file or `PrometheusRule` resources. An empty file has no groups.
    ///
    /// # Errors
    /// Returns all errors found in the file.
    pub fn read(text: &str, options: ReadOptions) -> Result<Self, Vec<RuleError>> {
        let Document { root, more } = tricord_yaml::read(text).map_err(|error| vec![error.into()])?;
        let mut file = File::new(options);
        let root = root.unwrap_or_else(Node::empty);
        let has_resources = kubernetes::is_resource(&root);
        let mut groups = if has_resources {
            file.resource_groups(&tricord_yaml::read_all(text).map_err(|error| vec![error.into()])?)
        } else {
            let fields = file.yaml(|reader| reader.fields(&root, "a file of rules", &["groups"]));
            let nodes = file.yaml(|reader| reader.list(&fields, "groups"));
            file.groups(nodes, &GROUP_FIELDS)
        };
        file.resolve_ambiguous_rules(&mut groups, has_resources);
        file.finish(Self { groups, has_more_documents: more && !has_resources })
    }
}

impl RuleGroup {
    /// Parses a single rule group, as sent to the ruler API.
    ///
    /// # Errors
    /// Returns all errors found in the group.
    pub fn read(text: &str) -> Result<Self, Vec<RuleError>> {
        Self::read_with(text, None)
    }

    /// Like [`RuleGroup::parse`], but `language` is the default for a group that does not set one.
    ///
    /// # Errors
    /// Returns all errors found in the group.
    pub fn read_in(text: &str, language: Language) -> Result<Self, Vec<RuleError>> {
        Self::read_with(text, Some(language))
    }

    fn read_with(text: &str, language: Option<Language>) -> Result<Self, Vec<RuleError>> {
        let Document { root, more } = tricord_yaml::read(text).map_err(|error| vec![error.into()])?;
        let mut file = File { language, ..File::new(ReadOptions::default()) };
        if more {
            file.refuse(Place::START, "something follows the group: give one group alone");
        }
        let group = file.group(&root.unwrap_or_else(Node::empty), &GROUP_FIELDS);
        file.finish(group)
    }
}

/// The parser state for one file or group.
struct File {
    reader: Reader,
    /// The language of groups that do not set one.
    language: Option<Language>,
    errors: Vec<RuleError>,
    /// One error per ambiguous rule, reported unless the other rules determine the language.
    ambiguities: Vec<RuleError>,
}

impl File {
    fn new(options: ReadOptions) -> Self {
        let reader = Reader { ignore_unknown_fields: options.ignore_unknown_fields, ..Reader::default() };
        Self { reader, language: None, errors: Vec::new(), ambiguities: Vec::new() }
    }

    fn finish<T>(self, read: T) -> Result<T, Vec<RuleError>> {
        if self.errors.is_empty() { Ok(read) } else { Err(self.errors) }
    }

    fn refuse(&mut self, place: Place, message: impl Into<String>) {
        self.errors.push(RuleError::new(place, message));
    }

    /// Calls `read` with the YAML reader and then collects the reader's errors, so that all errors stay in
    /// the order in which they were found.
    fn yaml<T>(&mut self, read: impl FnOnce(&mut Reader) -> T) -> T {
        let value = read(&mut self.reader);
        self.errors.extend(self.reader.errors.drain(..).map(RuleError::from));
        value
    }

    /// Determines the language of rules that are valid in both PromQL and LogQL from the other rules without
    /// a `language`: a Loki file never names a metric, and a Prometheus file never contains LogQL. A file
    /// with both or neither must set `language`, because a wrong guess makes alerts fire forever or never.
    /// `PrometheusRule` resources have no such field and imply PromQL.
    fn resolve_ambiguous_rules(&mut self, groups: &mut [RuleGroup], has_resources: bool) {
        // Invalid rules are missing from `groups`.
        if !self.errors.is_empty() {
            return;
        }
        let rules = groups.iter().filter(|group| group.language.is_none()).flat_map(|group| &group.rules);
        let expressions: Vec<&Expression> =
            rules.filter(|rule| rule.language.is_none()).map(|rule| &rule.expression).collect();
        let has_promql = expressions.iter().any(|expression| expression.names_metric());
        let has_logql = expressions.iter().any(|expression| expression.language() == Language::LogQl);
        match (has_promql, has_logql) {
            (true, false) => {}
            (false, false) if has_resources => {}
            (false, true) => groups.iter_mut().for_each(RuleGroup::prefer_logql),
            _ => self.errors.append(&mut self.ambiguities),
        }
    }

    /// Reads the groups of all `PrometheusRule` resources in `documents`.
    fn resource_groups(&mut self, documents: &[Node]) -> Vec<RuleGroup> {
        // The resource definition allows this Thanos field, and Prometheus ignores it.
        let known = [GROUP_FIELDS.as_slice(), ["partial_response_strategy"].as_slice()].concat();
        let (mut groups, mut names) = (Vec::new(), BTreeSet::new());
        for resource in self.yaml(|reader| kubernetes::rule_resources(reader, documents)) {
            for mut group in self.groups(resource.groups, &known) {
                // Kubernetes requires unique group names per resource, but the ruler per file.
                if names.contains(&group.name) {
                    group.name = format!("{}/{}", resource.id, group.name);
                }
                if !names.insert(group.name.clone()) {
                    self.refuse(resource.place, format!("duplicate group name {:?}", group.name));
                }
                groups.push(group);
            }
        }
        groups
    }

    fn groups(&mut self, nodes: &[Node], known_fields: &[&str]) -> Vec<RuleGroup> {
        let (mut groups, mut names) = (Vec::new(), BTreeSet::new());
        for node in nodes {
            let group = self.group(node, known_fields);
            if !group.name.is_empty() && !names.insert(group.name.clone()) {
                self.refuse(node.place, format!("the name {:?} stands twice among the groups", group.name));
            }
            groups.push(group);
        }
        groups
    }

    fn group(&mut self, node: &Node, known_fields: &[&str]) -> RuleGroup {
        let fields = self.yaml(|reader| reader.fields(node, "a group", known_fields));
        let name = self.yaml(|reader| reader.text(&fields, "name")).unwrap_or_default();
        if name.is_empty() {
            self.refuse(node.place, "the group needs a name");
        }
        let interval_ms = self.yaml(|reader| reader.duration_ms(&fields, "interval"));
        let limit = self.yaml(|reader| reader.integer(&fields, "limit")).unwrap_or_default();
        let language = self.language(&fields).or(self.language);
        let labels = self.yaml(|reader| reader.map(&fields, "labels"));
        let mut group = RuleGroup {
            interval_ms: interval_ms.filter(|ms| *ms > 0),
            query_offset_ms: self.query_offset_ms(&fields),
            limit: u64::try_from(limit).unwrap_or_default(),
            source_tenants: self.yaml(|reader| reader.texts(&fields, "source_tenants")),
            align_to_interval: self
                .yaml(|reader| reader.boolean(&fields, "align_evaluation_time_on_interval"))
                .unwrap_or_default(),
            language,
            labels: texts(&labels),
            rules: Vec::new(),
            name,
        };
        for (name, (_, place)) in &labels {
            if let Some(message) = wrong_label(name) {
                let name = Some(group.name.clone());
                self.errors.push(RuleError { group: name, ..RuleError::new(*place, message) });
            }
        }
        for (at, node) in self.yaml(|reader| reader.list(&fields, "rules")).iter().enumerate() {
            let known = self.errors.len();
            let (name, rule) = self.rule(node, &group);
            for error in &mut self.errors[known..] {
                error.group = Some(group.name.clone());
                error.rule = Some((at + 1, name.clone()));
            }
            if language.is_none() && rule.as_ref().is_some_and(Rule::is_ambiguous) {
                self.ambiguities.push(RuleError {
                    group: Some(group.name.clone()),
                    rule: Some((at + 1, name)),
                    ..RuleError::new(node.place, AMBIGUOUS_LANGUAGE)
                });
            }
            group.rules.extend(rule);
        }
        group
    }

    /// `evaluation_delay` is the former name of `query_offset`.
    fn query_offset_ms(&mut self, fields: &Fields<'_>) -> Option<i64> {
        let offset = self.yaml(|reader| reader.duration_ms(fields, "query_offset"));
        let delay = self.yaml(|reader| reader.duration_ms(fields, "evaluation_delay"));
        if let (Some(offset), Some(delay)) = (offset, delay)
            && offset != delay
        {
            let place = fields.place_of("evaluation_delay");
            self.refuse(
                place,
                "evaluation_delay is the former name of query_offset, and they differ: remove it",
            );
        }
        offset.or(delay)
    }

    fn language(&mut self, fields: &Fields<'_>) -> Option<Language> {
        let name = self.yaml(|reader| reader.text(fields, "language"))?;
        let language = Language::named(&name);
        if language.is_none() {
            let place = fields.place_of("language");
            self.refuse(place, format!("{name:?} is no language of rules: write promql, logql or traceql"));
        }
        language
    }

    /// Parses a rule. Returns its name, for error messages, and the rule if it is valid.
    fn rule(&mut self, node: &Node, group: &RuleGroup) -> (String, Option<Rule>) {
        let known = self.errors.len();
        let fields = self.yaml(|reader| reader.fields(node, "a rule", &RULE_FIELDS));
        let record = self.yaml(|reader| reader.text(&fields, "record")).unwrap_or_default();
        let alert = self.yaml(|reader| reader.text(&fields, "alert")).unwrap_or_default();
        let is_recording = alert.is_empty();
        let name = if is_recording { record.clone() } else { alert };
        let (at_record, at_alert) = (fields.place_of("record"), fields.place_of("alert"));
        if !record.is_empty() && !is_recording {
            let error = RuleError::new(at_record, "a rule has either record or alert, not both");
            self.errors.push(RuleError { other_place: Some(at_alert), ..error });
        }
        if name.is_empty() {
            self.refuse(
                node.place,
                "a rule needs the name of a metric in record, or that of an alert in alert",
            );
        }
        let language = self.language(&fields);
        let expression = self.expression(&fields, language.or(group.language));
        let for_ms = self.yaml(|reader| reader.duration_ms(&fields, "for")).unwrap_or_default();
        let keep_firing_for_ms =
            self.yaml(|reader| reader.duration_ms(&fields, "keep_firing_for")).unwrap_or_default();
        let own_labels = self.yaml(|reader| reader.map(&fields, "labels"));
        let annotations = self.yaml(|reader| reader.map(&fields, "annotations"));
        if !record.is_empty() {
            let given = [
                ("annotations", !annotations.is_empty()),
                ("for", for_ms != 0),
                ("keep_firing_for", keep_firing_for_ms != 0),
            ];
            for (field, _) in given.iter().filter(|(_, is_given)| *is_given) {
                self.refuse(at_record, format!("a recording rule has no {field}"));
            }
            if record.contains(['{', '}']) {
                let message =
                    format!("a name of a metric has no braces: should {record} be a part of the expression?");
                self.refuse(at_record, message);
            }
        }
        for (name, (_, place)) in &own_labels {
            if let Some(message) = wrong_label(name) {
                self.refuse(*place, message);
            }
        }
        if let Some((_, place)) = annotations.get("") {
            self.refuse(*place, "an annotation needs a name");
        }
        let mut labels = group.labels.clone();
        labels.extend(texts(&own_labels));
        let kind = match is_recording {
            true => RuleKind::Recording,
            false => RuleKind::Alerting(Alerting {
                for_ms,
                keep_firing_for_ms,
                label_texts: self.templates(&name, "label", &labels, &own_labels, node.place),
                annotation_texts: self.templates(
                    &name,
                    "annotation",
                    &texts(&annotations),
                    &annotations,
                    node.place,
                ),
                annotations: texts(&annotations),
            }),
        };
        let rule = expression.map(|expression| Rule {
            name: name.clone(),
            expression,
            language,
            labels,
            own_labels: texts(&own_labels),
            kind,
        });
        (name, rule.filter(|_| self.errors.len() == known))
    }

    fn expression(&mut self, fields: &Fields<'_>, language: Option<Language>) -> Option<Expression> {
        let place = fields.place_of("expr");
        let text = self.yaml(|reader| reader.text(fields, "expr")).unwrap_or_default();
        if text.is_empty() {
            self.refuse(place, "a rule needs an expression in expr");
            return None;
        }
        let read = Expression::read(&text, language);
        read.map_err(|error| self.refuse(place, format!("the expression cannot be read: {error}"))).ok()
    }

    /// Parses label or annotation templates. A template that is not in `positions`, such as a group label,
    /// reports its error at `fallback_position`.
    fn templates(
        &mut self,
        rule: &str,
        what: &str,
        all: &BTreeMap<String, String>,
        places: &Pairs,
        otherwise: Place,
    ) -> Vec<(String, Text)> {
        let mut read = Vec::new();
        for (name, text) in all {
            match Text::read(rule, text) {
                Ok(text) => read.push((name.clone(), text)),
                Err(error) => {
                    let place = places.get(name).map_or(otherwise, |(_, place)| *place);
                    self.refuse(place, format!("{what} {name:?}: {error}"));
                }
            }
        }
        read
    }
}

fn texts(pairs: &Pairs) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, (text, _))| (name.clone(), text.clone())).collect()
}

fn wrong_label(name: &str) -> Option<String> {
    match name {
        "" => Some("a label needs a name".to_owned()),
        METRIC_NAME => Some(format!("{METRIC_NAME} is no label for a rule: its name gives it")),
        _ => None,
    }
}
