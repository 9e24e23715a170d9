//! The part of a pipeline that can be evaluated on the fields of a line, without its text.

use tricord_model::MatchOp;

use super::split::LineFormat;
use super::template::{LineTemplate, TemplateFields, match_pattern, trace_json_members, trace_parser};
use crate::ast::{Conversion, LabelFilter, LabelSelector, Stage, Unwrap};
use crate::pipeline::filter::{CompiledLabelFilter, FilterLabels, for_each_label};
use crate::pipeline::labels::{ERROR_DETAILS_LABEL, ERROR_LABEL, EXTRACTED_SUFFIX, RequiredNames};
use crate::pipeline::plan::PipelinePlan;
use crate::pipeline::step::PipelineStep;
use crate::pipeline::unwrap::parse_value;
use crate::pipeline::{RequiredLabels, TextUsage};

/// A set of labels, with one bit for each index in [`FieldQuery::names`].
type NameMask = u64;

/// The first parser of a pipeline, with the label filters and the `unwrap` that directly follow it.
#[derive(Clone, Debug)]
pub struct FieldQuery {
    /// `None` if the fields are the members of a JSON object.
    parser: Option<PipelineStep>,
    names: RequiredNames,
    /// Filters that a line must all pass, each with the labels that it reads.
    filters: Vec<(CompiledLabelFilter, NameMask)>,
    unwrap: Option<(usize, Conversion)>,
    /// The labels that matter only to `filters` and `unwrap`.
    consumed: NameMask,
    /// The labels that the parser names.
    listed: NameMask,
    replaces_parser: bool,
}

/// The result of evaluating the fields of a line.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FieldMatch {
    /// The pipeline drops the line.
    Dropped,
    /// The line passes the filters. Holds the unwrapped value, if it is known.
    Passed(Option<f64>),
    /// A value cannot be converted, so the pipeline must parse the line and report the error.
    Invalid,
}

impl FieldQuery {
    /// Returns `None` if the pipeline gains nothing from fields. `steps` are the compiled stages of `plan`.
    pub(in crate::pipeline) fn new(
        plan: &PipelinePlan<'_>,
        steps: &[PipelineStep],
        unwrap: Option<&Unwrap>,
        required_labels: &RequiredLabels,
        output_text_usage: TextUsage,
    ) -> Option<Self> {
        let is_filter = |stage: &&Stage| matches!(stage, Stage::Line(_) | Stage::Label(_));
        let parser_index = plan.stages.iter().position(|stage| !is_filter(stage))?;
        let listed_names = listed_labels(&steps[parser_index])?;
        let parser = Some(steps[parser_index].clone());

        let later_stages = &plan.stages[parser_index + 1..];
        let filter_count = later_stages.iter().take_while(|stage| keeps_fields(stage)).count();
        let has_only_filters = filter_count == later_stages.len();
        let unwrap = unwrap.filter(|_| has_only_filters);
        let conjuncts = collect_conjuncts(&later_stages[..filter_count], unwrap);

        let ignores_text =
            |stage: &&Stage| matches!(stage, Stage::Label(_) | Stage::Drop(_) | Stage::Keep(_));
        let replaces_parser = output_text_usage == TextUsage::Unused
            && later_stages.iter().all(ignores_text)
            && (plan.required_names.is_some() || !listed_names.is_empty());

        let mut names = match &plan.required_names {
            _ if !replaces_parser => Vec::new(),
            Some(required) => required.names().to_vec(),
            None => listed_names.clone(),
        };
        conjuncts.iter().for_each(|filter| for_each_label(filter, &mut |name| names.push(name.to_owned())));
        names.extend(unwrap.map(|unwrap| unwrap.label.clone()));

        // A label with the suffix may come from either of two fields.
        let names = RequiredNames::new(names);
        let has_suffix = names.names().iter().any(|name| name.ends_with(EXTRACTED_SUFFIX));
        if has_suffix || names.names().len() > NameMask::BITS as usize {
            return None;
        }

        let listed = name_mask(&names, &listed_names);
        let mut query =
            Self { parser, names, filters: Vec::new(), unwrap: None, consumed: 0, listed, replaces_parser };
        let read_elsewhere = query.add_filters(&conjuncts, unwrap)?;

        query.consumed &= match required_labels {
            RequiredLabels::Only(output) if has_only_filters => {
                !(read_elsewhere | name_mask(&query.names, output))
            }
            _ => 0,
        };
        (replaces_parser || !query.filters.is_empty()).then_some(query)
    }

    /// Returns a query whose fields are the JSON text of the top-level members with these keys, or `None` if there
    /// are no keys or too many.
    #[must_use]
    pub fn for_json_members(keys: &[String]) -> Option<Self> {
        let names = RequiredNames::new(keys.iter().cloned());
        let is_supported = (1..=NameMask::BITS as usize).contains(&names.names().len());

        is_supported.then_some(Self {
            parser: None,
            names,
            filters: Vec::new(),
            unwrap: None,
            consumed: 0,
            listed: 0,
            replaces_parser: true,
        })
    }

    /// Adds the filters that do not depend on errors, and returns the labels that the other filters read.
    fn add_filters(&mut self, conjuncts: &[&LabelFilter], unwrap: Option<&Unwrap>) -> Option<NameMask> {
        let error_labels = name_mask(&self.names, &[ERROR_LABEL, ERROR_DETAILS_LABEL]);
        let mut read_elsewhere = 0;

        for filter in conjuncts {
            let mut labels = 0;
            for_each_label(filter, &mut |name| labels |= name_mask(&self.names, &[name]));

            if labels & error_labels == 0 {
                self.filters.push((CompiledLabelFilter::new(filter).ok()?, labels));
                self.consumed |= labels;
            } else {
                read_elsewhere |= labels;
            }
        }

        if let Some(unwrap) = unwrap.filter(|unwrap| !is_error_label(&unwrap.label)) {
            let index = self.names.position(&unwrap.label)?;
            self.unwrap = Some((index, unwrap.conversion));
            self.consumed |= 1 << index;
        }
        Some(read_elsewhere)
    }

    /// Returns the sorted names of the labels that the query reads from fields.
    #[must_use]
    pub fn names(&self) -> &[String] {
        self.names.names()
    }

    /// Returns the format of the lines if the query has a JSON or logfmt parser.
    #[must_use]
    pub fn format(&self) -> Option<LineFormat> {
        match self.parser.as_ref()? {
            PipelineStep::Json(_) | PipelineStep::JsonPaths(_) => Some(LineFormat::Json),
            PipelineStep::Logfmt(_) => Some(LineFormat::Logfmt),
            _ => None,
        }
    }

    /// Returns the name and value of each label that a filter requires to equal a string.
    pub fn required_values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.filters.iter().filter_map(|(filter, _)| match filter {
            CompiledLabelFilter::Text(matcher) if matcher.op == MatchOp::Equal => {
                Some((matcher.name.as_str(), matcher.value.as_str()))
            }
            _ => None,
        })
    }

    /// Returns the index of the label that [`StreamFieldQuery::evaluate`] unwraps.
    #[must_use]
    pub fn unwrapped_index(&self) -> Option<usize> {
        self.unwrap.map(|(index, _)| index)
    }

    /// Returns whether a filter reads only the label with this index.
    #[must_use]
    pub fn has_own_filter(&self, name_index: usize) -> bool {
        self.own_filters(name_index).next().is_some()
    }

    fn own_filters(&self, name_index: usize) -> impl Iterator<Item = &CompiledLabelFilter> {
        self.filters.iter().filter(move |(_, labels)| *labels == 1 << name_index).map(|(filter, _)| filter)
    }

    /// Returns the labels of a template's lines, or `None` if each line must be parsed.
    #[must_use]
    pub fn template_fields(&self, template: LineTemplate<'_>) -> Option<TemplateFields> {
        match &self.parser {
            Some(PipelineStep::Pattern(pattern)) => match_pattern(pattern, &self.names, template),
            Some(parser) => trace_parser(parser, self.format()?, &self.names, template),
            None => trace_json_members(&self.names, template),
        }
    }

    /// Returns the query for the lines of one stream. `is_shadowed` returns whether the stream or the metadata of a
    /// line may have a label, which then takes precedence over the field with that name.
    pub fn for_stream(&self, is_shadowed: impl Fn(&str) -> bool) -> StreamFieldQuery<'_> {
        let indexes = self.names().iter().enumerate().filter(|(_, name)| is_shadowed(name));
        let shadowed = indexes.fold(0, |mask: NameMask, (index, _)| mask | 1 << index);

        let skipped_filters = self.filters.iter().filter(|(_, labels)| labels & shadowed != 0);
        let unconsumed = skipped_filters.fold(shadowed, |mask, (_, labels)| mask | labels);

        StreamFieldQuery { query: self, shadowed, consumed: self.consumed & !unconsumed }
    }
}

/// A [`FieldQuery`] without the filters that read the labels or metadata of a stream.
#[derive(Clone, Copy, Debug)]
pub struct StreamFieldQuery<'q> {
    query: &'q FieldQuery,
    shadowed: NameMask,
    consumed: NameMask,
}

impl<'q> StreamFieldQuery<'q> {
    /// Returns [`FieldQuery::names`].
    #[must_use]
    pub fn names(&self) -> &'q [String] {
        self.query.names()
    }

    /// Returns whether the pipeline needs only the fields of a line, and not its text.
    #[must_use]
    pub fn replaces_parser(&self) -> bool {
        self.query.replaces_parser && self.query.listed & self.shadowed == 0
    }

    /// Returns whether a field affects nothing but the result of [`StreamFieldQuery::evaluate`].
    #[must_use]
    pub fn consumes(&self, name_index: usize) -> bool {
        self.consumed >> name_index & 1 == 1
    }

    /// Returns whether the unwrapped label, if there is one, is parsed as a plain number and has no other use.
    #[must_use]
    pub fn unwraps_only_numbers(&self) -> bool {
        self.query.unwrap.is_none_or(|(index, conversion)| {
            let is_filtered = self.query.filters.iter().any(|(_, labels)| labels >> index & 1 == 1);
            conversion == Conversion::None && self.consumes(index) && !is_filtered
        })
    }

    /// Returns whether a label may come from the stream or from metadata instead of a field.
    #[must_use]
    pub fn is_shadowed(&self, name_index: usize) -> bool {
        self.shadowed >> name_index & 1 == 1
    }

    /// Returns whether a filter that reads only this label rejects a value.
    #[must_use]
    pub fn rejects(&self, name_index: usize, value: &str) -> bool {
        let mut labels =
            FieldLabels { fields: &[(self.names()[name_index].as_str(), value)], has_error: false };
        self.query.own_filters(name_index).any(|filter| !filter.matches(&mut labels))
    }

    /// Returns whether [`StreamFieldQuery::evaluate`] reads any field.
    #[must_use]
    pub fn has_conditions(&self) -> bool {
        !self.query.filters.is_empty() || self.query.unwrap.is_some()
    }

    /// Applies the filters and the `unwrap` to the names and values of a line's fields.
    #[must_use]
    pub fn evaluate(&self, fields: &[(&str, &str)]) -> FieldMatch {
        let mut labels = FieldLabels { fields, has_error: false };
        for (filter, read) in &self.query.filters {
            if read & self.shadowed == 0 && !filter.matches(&mut labels) {
                return FieldMatch::Dropped;
            }
        }

        let mut value = None;
        if let Some((index, conversion)) = self.query.unwrap
            && !self.is_shadowed(index)
        {
            let Some(text) = labels.value(&self.names()[index]) else { return FieldMatch::Dropped };
            value = parse_value(conversion, text).ok();
            labels.has_error |= value.is_none();
        }

        if labels.has_error { FieldMatch::Invalid } else { FieldMatch::Passed(value) }
    }
}

struct FieldLabels<'a> {
    fields: &'a [(&'a str, &'a str)],
    has_error: bool,
}

impl FilterLabels for FieldLabels<'_> {
    fn value(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(candidate, _)| *candidate == name).map(|(_, value)| *value)
    }

    fn set_conversion_error(&mut self, _details: &str) {
        self.has_error = true;
    }
}

/// Returns the labels that a parser names, or `None` if the step cannot run on templates.
fn listed_labels(step: &PipelineStep) -> Option<Vec<String>> {
    match step {
        PipelineStep::Json(_) => Some(Vec::new()),
        // An array is a single token.
        PipelineStep::JsonPaths(paths) if !paths.has_array_index() => {
            Some(paths.labels().map(str::to_owned).collect())
        }
        PipelineStep::Logfmt(logfmt) => Some(logfmt.labels().map(str::to_owned).collect()),
        PipelineStep::Pattern(pattern) => Some(pattern.capture_names().map(str::to_owned).collect()),
        _ => None,
    }
}

fn is_error_label(name: &str) -> bool {
    name == ERROR_LABEL || name == ERROR_DETAILS_LABEL
}

/// Returns whether a stage leaves the parsed labels as they are.
fn keeps_fields(stage: &Stage) -> bool {
    let is_error =
        |selector: &LabelSelector| matches!(selector, LabelSelector::Name(name) if is_error_label(name));
    match stage {
        Stage::Label(_) => true,
        Stage::Drop(selectors) => selectors.iter().all(is_error),
        _ => false,
    }
}

/// Returns the filters of `stages` and `unwrap` in order, with each `and` split into its operands.
fn collect_conjuncts<'f>(stages: &[&'f Stage], unwrap: Option<&'f Unwrap>) -> Vec<&'f LabelFilter> {
    let stage_filters = stages.iter().filter_map(|stage| match stage {
        Stage::Label(filter) => Some(filter),
        _ => None,
    });
    let unwrap_filters = unwrap.into_iter().flat_map(|unwrap| &unwrap.filters);
    let mut pending: Vec<&LabelFilter> = stage_filters.chain(unwrap_filters).rev().collect();

    let mut conjuncts = Vec::new();
    while let Some(filter) = pending.pop() {
        match filter {
            LabelFilter::And(left, right) => pending.extend([&**right, &**left]),
            _ => conjuncts.push(filter),
        }
    }
    conjuncts
}

fn name_mask(names: &RequiredNames, selected: &[impl AsRef<str>]) -> NameMask {
    let indexes = selected.iter().filter_map(|name| names.position(name.as_ref()));
    indexes.fold(0, |mask, index| mask | 1 << index)
}
