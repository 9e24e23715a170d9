//! Lists the labels that a log query reads.

use crate::ast::{LabelFilter, LabelSelector, LabelValue, LogExpr, Stage};

impl LogExpr {
    /// Returns the name of each reference to a label. Every word of a template counts as one.
    #[must_use]
    pub fn referenced_labels(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.matchers.iter().map(|matcher| matcher.name.as_str()).collect();
        for stage in &self.stages {
            match stage {
                Stage::Label(filter) => names.extend(filter.referenced_labels()),
                Stage::LineFormat(template) => names.extend(split_words(template)),
                Stage::LabelFormat(formats) => {
                    for format in formats {
                        let (LabelValue::Rename(source) | LabelValue::Template(source)) = &format.value;
                        names.extend(split_words(source));
                    }
                }
                Stage::Drop(selectors) | Stage::Keep(selectors) => {
                    names.extend(selectors.iter().map(LabelSelector::name));
                }
                Stage::Line(_) | Stage::Parser(_) | Stage::Decolorize => {}
            }
        }
        names
    }
}

impl LabelFilter {
    /// Returns the name of the label in each comparison.
    #[must_use]
    pub fn referenced_labels(&self) -> Vec<&str> {
        let mut names = Vec::new();
        crate::pipeline::for_each_label(self, &mut |name| names.push(name));
        names
    }
}

impl LabelSelector {
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Name(name) => name,
            Self::Matching(matcher) => &matcher.name,
        }
    }
}

fn split_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
}
