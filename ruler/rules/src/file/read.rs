//! Parses and validates rule files and single rule groups, collecting all errors instead of stopping at the
//! first.

use std::collections::{BTreeMap, BTreeSet};

use tricord_yaml::{FieldReader, MapFields, SourcePosition, YamlDocument, YamlNode};

use super::{
    AlertingRule, Rule, RuleError, RuleFile, RuleGroup, RuleKind, ScheduledRule, kubernetes, label_name_error,
};
use crate::alert_template::AlertTemplate;
use crate::expression::{QueryLanguage, RuleExpression};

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
type PositionedMap = BTreeMap<String, (String, SourcePosition)>;

impl RuleFile {
    /// Parses a Prometheus rule file or `PrometheusRule` resources. An empty file has no groups.
    ///
    /// # Errors
    /// Returns all errors found in the file.
    pub fn parse(text: &str, options: ReadOptions) -> Result<Self, Vec<RuleError>> {
        let YamlDocument { root, has_more_documents } =
            tricord_yaml::parse_first_document(text).map_err(|error| vec![error.into()])?;
        let mut parser = RuleFileParser::new(options);
        let root = root.unwrap_or_else(YamlNode::empty);
        let has_resources = kubernetes::is_resource(&root);
        let mut groups = if has_resources {
            parser.parse_resource_groups(
                &tricord_yaml::parse_documents(text).map_err(|error| vec![error.into()])?,
            )
        } else {
            let fields = parser.reader.fields(&root, "a rule file", &["groups"]);
            let nodes = parser.reader.list(&fields, "groups");
            parser.parse_groups(nodes, &GROUP_FIELDS)
        };
        parser.resolve_ambiguous_rules(&mut groups, has_resources);
        parser.finish(Self { groups, has_more_documents: has_more_documents && !has_resources })
    }
}

impl RuleGroup {
    /// Parses a single rule group, as sent to the ruler API.
    ///
    /// # Errors
    /// Returns all errors found in the group.
    pub fn parse(text: &str) -> Result<Self, Vec<RuleError>> {
        Self::parse_inner(text, None)
    }

    /// Like [`RuleGroup::parse`], but `language` is the default for a group that does not set one.
    ///
    /// # Errors
    /// Returns all errors found in the group.
    pub fn parse_with_language(text: &str, language: QueryLanguage) -> Result<Self, Vec<RuleError>> {
        Self::parse_inner(text, Some(language))
    }

    fn parse_inner(text: &str, language: Option<QueryLanguage>) -> Result<Self, Vec<RuleError>> {
        let YamlDocument { root, has_more_documents } =
            tricord_yaml::parse_first_document(text).map_err(|error| vec![error.into()])?;
        let mut parser =
            RuleFileParser { default_language: language, ..RuleFileParser::new(ReadOptions::default()) };
        if has_more_documents {
            parser.reject(
                SourcePosition::START,
                "unexpected second YAML document; expected exactly one rule group",
            );
        }
        let group = parser.parse_group(&root.unwrap_or_else(YamlNode::empty), &GROUP_FIELDS);
        parser.finish(group)
    }
}

/// The parser state for one file or group.
struct RuleFileParser {
    reader: FieldReader,
    /// The language of groups that do not set one.
    default_language: Option<QueryLanguage>,
    /// [`Self::errors`] appends the latest errors of `reader`.
    errors: Vec<RuleError>,
    /// One error per ambiguous rule, reported unless the other rules determine the language.
    ambiguities: Vec<RuleError>,
}

impl RuleFileParser {
    fn new(options: ReadOptions) -> Self {
        let reader =
            FieldReader { ignore_unknown_fields: options.ignore_unknown_fields, ..FieldReader::default() };
        Self { reader, default_language: None, errors: Vec::new(), ambiguities: Vec::new() }
    }

    fn finish<T>(mut self, value: T) -> Result<T, Vec<RuleError>> {
        if self.errors().is_empty() { Ok(value) } else { Err(self.errors) }
    }

    fn reject(&mut self, position: SourcePosition, message: impl Into<String>) {
        self.reader.report_error(position, message);
    }

    /// Returns all errors, in the order in which they were found.
    fn errors(&mut self) -> &mut Vec<RuleError> {
        self.errors.extend(self.reader.errors.drain(..).map(RuleError::from));
        &mut self.errors
    }

    /// Chooses the language of rules that are valid in both PromQL and LogQL.
    ///
    /// The other rules without a `language` decide: a rule that names a metric implies PromQL, and a LogQL
    /// rule implies LogQL. If the file has both kinds or neither, each ambiguous rule is an error, because a
    /// wrong guess would make an alert fire always or never. `PrometheusRule` resources cannot set
    /// `language`, so they default to PromQL if they have neither kind.
    fn resolve_ambiguous_rules(&mut self, groups: &mut [RuleGroup], has_resources: bool) {
        // Invalid rules are missing from `groups`, so the remaining rules could imply the wrong language.
        if !self.errors().is_empty() {
            return;
        }
        let rules = groups.iter().filter(|group| group.language.is_none()).flat_map(|group| &group.rules);
        let expressions: Vec<&RuleExpression> =
            rules.filter(|rule| rule.language.is_none()).map(|rule| &rule.expression).collect();
        let has_promql = expressions.iter().any(|expression| expression.names_metric());
        let has_logql = expressions.iter().any(|expression| expression.language() == QueryLanguage::LogQl);
        match (has_promql, has_logql) {
            (true, false) => {}
            (false, false) if has_resources => {}
            (false, true) => groups.iter_mut().for_each(RuleGroup::prefer_logql),
            _ => self.errors.append(&mut self.ambiguities),
        }
    }

    /// Reads the groups of all `PrometheusRule` resources in `documents`.
    fn parse_resource_groups(&mut self, documents: &[YamlNode]) -> Vec<RuleGroup> {
        // The resource definition allows this Thanos field, and Prometheus ignores it.
        let known_fields = [GROUP_FIELDS.as_slice(), ["partial_response_strategy"].as_slice()].concat();
        let (mut groups, mut names) = (Vec::new(), BTreeSet::new());
        self.reader.ignore_empty_durations = true;
        for resource in kubernetes::rule_resources(&mut self.reader, documents) {
            for mut group in self.parse_groups(resource.groups, &known_fields) {
                // Kubernetes requires group names to be unique only within a resource, but the ruler requires
                // them to be unique within the file.
                if names.contains(&group.name) {
                    group.name = format!("{}/{}", resource.id, group.name);
                }
                if !names.insert(group.name.clone()) {
                    self.reject(resource.position, format!("duplicate group name {:?}", group.name));
                }
                groups.push(group);
            }
        }
        groups
    }

    fn parse_groups(&mut self, nodes: &[YamlNode], known_fields: &[&str]) -> Vec<RuleGroup> {
        let (mut groups, mut names) = (Vec::new(), BTreeSet::new());
        for node in nodes {
            let group = self.parse_group(node, known_fields);
            if !group.name.is_empty() && !names.insert(group.name.clone()) {
                self.reject(node.position, format!("duplicate group name {:?}", group.name));
            }
            groups.push(group);
        }
        groups
    }

    fn parse_group(&mut self, node: &YamlNode, known_fields: &[&str]) -> RuleGroup {
        let fields = self.reader.fields(node, "a group", known_fields);
        let name = self.reader.string(&fields, "name").unwrap_or_default();
        if name.is_empty() {
            self.reject(node.position, "group name must not be empty");
        }
        let interval_ms = self.reader.duration_ms(&fields, "interval");
        let limit = self.reader.integer(&fields, "limit").unwrap_or_default();
        let language = self.parse_language(&fields).or(self.default_language);
        let labels = self.reader.string_map(&fields, "labels");
        let mut group = RuleGroup {
            interval_ms: interval_ms.filter(|ms| *ms > 0),
            query_offset_ms: self.parse_query_offset_ms(&fields),
            limit: u64::try_from(limit).unwrap_or_default(),
            source_tenants: self.reader.string_list(&fields, "source_tenants"),
            align_to_interval: self
                .reader
                .boolean(&fields, "align_evaluation_time_on_interval")
                .unwrap_or_default(),
            language,
            labels: without_positions(&labels),
            rules: Vec::new(),
            scheduled_rules: Vec::new(),
            name,
        };
        for (name, (_, position)) in &labels {
            if let Some(message) = label_name_error(name) {
                let group_name = Some(group.name.clone());
                self.errors().push(RuleError { group: group_name, ..RuleError::new(*position, message) });
            }
        }
        for (index, node) in self.reader.list(&fields, "rules").iter().enumerate() {
            let error_count = self.errors().len();
            let scheduled_rule = ScheduledRule::read(&mut self.reader, node, &group);
            let (name, rule) = if let Some(rule) = scheduled_rule {
                let name = rule.name.clone();
                group.scheduled_rules.push(rule);
                (name, None)
            } else {
                self.parse_rule(node, &group)
            };
            for error in &mut self.errors()[error_count..] {
                error.group = Some(group.name.clone());
                error.rule = Some((index + 1, name.clone()));
            }
            if language.is_none() && rule.as_ref().is_some_and(Rule::is_ambiguous) {
                self.ambiguities.push(RuleError {
                    group: Some(group.name.clone()),
                    rule: Some((index + 1, name)),
                    ..RuleError::new(node.position, AMBIGUOUS_LANGUAGE)
                });
            }
            group.rules.extend(rule);
        }
        if !group.rules.is_empty() && !group.scheduled_rules.is_empty() {
            self.reject(
                node.position,
                "SQL rules and roll-ups need a group of their own, without recording or alerting rules",
            );
        }
        group
    }

    /// `evaluation_delay` is the former name of `query_offset`.
    fn parse_query_offset_ms(&mut self, fields: &MapFields<'_>) -> Option<i64> {
        let offset = self.reader.duration_ms(fields, "query_offset");
        let delay = self.reader.duration_ms(fields, "evaluation_delay");
        if let (Some(offset), Some(delay)) = (offset, delay)
            && offset != delay
        {
            let position = fields.position_of("evaluation_delay");
            self.reject(
                position,
                "evaluation_delay conflicts with query_offset, which replaces it; remove evaluation_delay",
            );
        }
        offset.or(delay)
    }

    fn parse_language(&mut self, fields: &MapFields<'_>) -> Option<QueryLanguage> {
        let name = self.reader.string(fields, "language")?;
        let language = QueryLanguage::from_name(&name);
        if language.is_none() {
            let position = fields.position_of("language");
            self.reject(position, format!("unknown language {name:?}; use promql, logql or traceql"));
        }
        language
    }

    /// Parses a rule. Returns its name, for error messages, and the rule if it is valid.
    fn parse_rule(&mut self, node: &YamlNode, group: &RuleGroup) -> (String, Option<Rule>) {
        let error_count = self.errors().len();
        let fields = self.reader.fields(node, "a rule", &RULE_FIELDS);
        let record = self.reader.string(&fields, "record").unwrap_or_default();
        let alert = self.reader.string(&fields, "alert").unwrap_or_default();
        let is_recording = alert.is_empty();
        let name = if is_recording { record.clone() } else { alert };
        let (record_position, alert_position) = (fields.position_of("record"), fields.position_of("alert"));
        if !record.is_empty() && !is_recording {
            let error = RuleError::new(record_position, "a rule must set either record or alert, not both");
            self.errors().push(RuleError { related_position: Some(alert_position), ..error });
        }
        if name.is_empty() {
            self.reject(
                node.position,
                "a rule must set either record (a metric name) or alert (an alert name)",
            );
        }
        let language = self.parse_language(&fields);
        let expression = self.parse_expression(&fields, language.or(group.language));
        let for_ms = self.reader.duration_ms(&fields, "for").unwrap_or_default();
        let keep_firing_for_ms = self.reader.duration_ms(&fields, "keep_firing_for").unwrap_or_default();
        let rule_labels = self.reader.string_map(&fields, "labels");
        let annotations = self.reader.string_map(&fields, "annotations");
        if !record.is_empty() {
            let alerting_fields = [
                ("annotations", !annotations.is_empty()),
                ("for", for_ms != 0),
                ("keep_firing_for", keep_firing_for_ms != 0),
            ];
            for (field, _) in alerting_fields.iter().filter(|(_, is_set)| *is_set) {
                self.reject(record_position, format!("{field} is not allowed in a recording rule"));
            }
            if record.contains(['{', '}']) {
                let message = format!("metric name {record} must not contain braces; put selectors in expr");
                self.reject(record_position, message);
            }
        }
        for (name, (_, position)) in &rule_labels {
            if let Some(message) = label_name_error(name) {
                self.reject(*position, message);
            }
        }
        if let Some((_, position)) = annotations.get("") {
            self.reject(*position, "annotation name must not be empty");
        }
        let mut labels = group.labels.clone();
        labels.extend(without_positions(&rule_labels));
        let kind = if is_recording {
            RuleKind::Recording
        } else {
            RuleKind::Alerting(AlertingRule {
                for_ms,
                keep_firing_for_ms,
                label_templates: self.parse_templates(&name, "label", &labels, &rule_labels, node.position),
                annotation_templates: self.parse_templates(
                    &name,
                    "annotation",
                    &without_positions(&annotations),
                    &annotations,
                    node.position,
                ),
                annotations: without_positions(&annotations),
            })
        };
        let rule = expression.map(|expression| Rule {
            name: name.clone(),
            expression,
            language,
            labels,
            rule_labels: without_positions(&rule_labels),
            kind,
        });
        (name, rule.filter(|_| self.errors().len() == error_count))
    }

    fn parse_expression(
        &mut self,
        fields: &MapFields<'_>,
        language: Option<QueryLanguage>,
    ) -> Option<RuleExpression> {
        let position = fields.position_of("expr");
        let text = self.reader.string(fields, "expr").unwrap_or_default();
        if text.is_empty() {
            self.reject(position, "the rule has no expression; set expr");
            return None;
        }
        let parsed = RuleExpression::parse(&text, language);
        parsed.map_err(|error| self.reject(position, format!("invalid expression: {error}"))).ok()
    }

    /// Parses label or annotation templates. A template that is not in `positions`, such as a group label,
    /// reports its error at `fallback_position`.
    fn parse_templates(
        &mut self,
        rule_name: &str,
        field_kind: &str,
        sources: &BTreeMap<String, String>,
        positions: &PositionedMap,
        fallback_position: SourcePosition,
    ) -> Vec<(String, AlertTemplate)> {
        let mut templates = Vec::new();
        for (name, text) in sources {
            match AlertTemplate::parse(rule_name, text) {
                Ok(template) => templates.push((name.clone(), template)),
                Err(error) => {
                    let position = positions.get(name).map_or(fallback_position, |(_, position)| *position);
                    self.reject(position, format!("{field_kind} {name:?}: {error}"));
                }
            }
        }
        templates
    }
}

fn without_positions(pairs: &PositionedMap) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, (text, _))| (name.clone(), text.clone())).collect()
}
