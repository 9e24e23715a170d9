//! Extracts word templates from the log lines of a block that have no [field template](super::field_templates).
//!
//! Lines that differ only in tokens that the tokenizer classifies as variable form a group. Groups that
//! differ in only a few other tokens are merged into a cluster, because names without digits would otherwise
//! split one log statement into many groups. Each cluster with enough lines becomes a template: a line with a
//! placeholder for each token that varies.
//!
//! The variable tokens are stored in columns. Values that follow the same key share a column across
//! templates, and so do the parts of a leading timestamp. Values that are adjacent in time are then adjacent
//! in their column.

use std::collections::HashMap;
use std::hash::BuildHasher;

use super::tokenizer::{LineToken, PLACEHOLDER, ends_with_key_separator, tokenize};
use super::writer::BlockRow;
use crate::event_columns::ascii::is_word_byte;

/// A template with fewer lines uses more space than it saves.
const MIN_LINES_PER_TEMPLATE: usize = 4;
/// The maximum number of clusters with the same skeleton, which is the text between the tokens.
const MAX_CLUSTERS_PER_SKELETON: usize = 64;

type FastHashMap<K, V> = HashMap<K, V, foldhash::fast::RandomState>;

/// The lines of a block, split into templates and token columns.
#[derive(Default)]
pub(super) struct BlockTemplates<'a> {
    /// The text of each template, and the column index of each of its placeholders.
    pub(super) templates: Vec<(String, Vec<u32>)>,
    /// The template ID of each row, starting at 1. Lines that are stored verbatim have ID 0.
    pub(super) row_templates: Vec<u64>,
    pub(super) columns: Vec<TokenColumn<'a>>,
    /// The number of field templates, which precede the word templates.
    pub(super) field_template_count: usize,
    /// The number of their columns, which also come first.
    pub(super) field_column_count: usize,
}

/// The tokens of one column, in row order.
#[derive(Default)]
pub(super) struct TokenColumn<'a> {
    pub(super) tokens: Vec<&'a str>,
    /// The row of each token.
    pub(super) rows: Vec<u32>,
}

impl TokenColumn<'_> {
    pub(super) fn with_capacity(capacity: usize) -> Self {
        Self { tokens: Vec::with_capacity(capacity), rows: Vec::with_capacity(capacity) }
    }
}

/// Lines that differ only in tokens that the tokenizer classifies as variable.
struct LineGroup<'a> {
    /// The tokens of the group's first line.
    tokens: Vec<LineToken<'a>>,
    line_count: usize,
    cluster: usize,
}

/// Similar groups that share one template.
struct GroupCluster<'a> {
    /// The cluster's first line.
    line: &'a str,
    /// The tokens of the lines, with `None` for each token that varies.
    tokens: Vec<Option<&'a str>>,
    line_count: usize,
    /// The template ID, starting at 1, or 0 if the cluster has too few lines for a template.
    template: u64,
}

/// Adds templates and token columns for the rows that have no template in `result`.
pub(super) fn add_word_templates<'a>(rows: &[BlockRow<'a>], result: &mut BlockTemplates<'a>) {
    let (mut groups, mut group_ids): (Vec<LineGroup<'a>>, FastHashMap<String, usize>) = Default::default();
    let (mut clusters, mut clusters_by_skeleton): (Vec<GroupCluster<'a>>, FastHashMap<String, Vec<usize>>) =
        Default::default();
    // `variable_tokens` holds the variable tokens of all rows, concatenated.
    let mut row_groups = Vec::with_capacity(rows.len());
    let mut variable_tokens = Vec::new();
    let mut tokens = Vec::new();
    let mut template = String::new();

    for (row, template_id) in rows.iter().zip(&result.row_templates) {
        if *template_id != 0 || !tokenize(row.line, &mut tokens, &mut template) {
            row_groups.push(None);
            continue;
        }

        let index = match group_ids.get(&template) {
            Some(index) => *index,
            None => {
                let cluster = assign_cluster(row.line, &tokens, &mut clusters, &mut clusters_by_skeleton);
                groups.push(LineGroup { tokens: tokens.clone(), line_count: 0, cluster });
                group_ids.insert(template.clone(), groups.len() - 1);
                groups.len() - 1
            }
        };

        groups[index].line_count += 1;
        clusters[groups[index].cluster].line_count += 1;
        variable_tokens.extend(tokens.iter().filter(|token| token.is_variable).map(|token| token.text));
        row_groups.push(Some(index));
    }

    let mut columns = FastHashMap::default();
    for cluster in clusters.iter_mut().filter(|cluster| cluster.line_count >= MIN_LINES_PER_TEMPLATE) {
        result.add_template(cluster, &mut columns);
    }
    result.fill_columns(&groups, &clusters, &row_groups, &variable_tokens);
}

/// Adds a line to the cluster that shares the most constant tokens with it, or to a new cluster if none is
/// similar enough. Returns the cluster's index.
fn assign_cluster<'a>(
    line: &'a str,
    tokens: &[LineToken<'a>],
    clusters: &mut Vec<GroupCluster<'a>>,
    clusters_by_skeleton: &mut FastHashMap<String, Vec<usize>>,
) -> usize {
    let candidates = clusters_by_skeleton.entry(skeleton(line, tokens)).or_default();
    let constant_count = tokens.iter().filter(|token| !token.is_variable).count();
    let shared_tokens = |cluster: &usize| {
        let pairs = clusters[*cluster].tokens.iter().zip(tokens);
        pairs.filter(|(constant, token)| !token.is_variable && **constant == Some(token.text)).count()
    };
    let best = candidates
        .iter()
        .map(|cluster| (shared_tokens(cluster), *cluster))
        .max_by_key(|(shared_tokens, _)| *shared_tokens);

    if let Some((shared_tokens, cluster)) = best
        && (shared_tokens * 2 > constant_count
            || constant_count == 0
            || candidates.len() >= MAX_CLUSTERS_PER_SKELETON)
    {
        for (constant, token) in clusters[cluster].tokens.iter_mut().zip(tokens) {
            if token.is_variable || *constant != Some(token.text) {
                *constant = None;
            }
        }
        return cluster;
    }

    let tokens = tokens.iter().map(|token| (!token.is_variable).then_some(token.text)).collect();
    clusters.push(GroupCluster { line, tokens, line_count: 0, template: 0 });
    candidates.push(clusters.len() - 1);
    clusters.len() - 1
}

/// Returns the line with every token replaced by a placeholder.
fn skeleton(line: &str, tokens: &[LineToken<'_>]) -> String {
    replace_tokens(line, tokens.iter().map(|token| (token.text.len(), None)))
}

/// Rebuilds a line with different tokens. Each item of `tokens` is a pair: the original token's length in
/// bytes, and the replacement text or `None` for a placeholder.
fn replace_tokens<'a>(line: &str, tokens: impl Iterator<Item = (usize, Option<&'a str>)>) -> String {
    let bytes = line.as_bytes();
    let mut text = String::with_capacity(line.len());
    let mut from = 0;
    for (len, token) in tokens {
        let start = from + bytes[from..].iter().take_while(|byte| !is_word_byte(**byte)).count();
        text.push_str(&line[from..start]);
        match token {
            Some(token) => text.push_str(token),
            None => text.push(PLACEHOLDER),
        }
        from = start + len;
    }
    text.push_str(&line[from..]);
    text
}

impl<'a> BlockTemplates<'a> {
    fn add_template(&mut self, cluster: &mut GroupCluster<'a>, columns: &mut FastHashMap<u64, u32>) {
        let mut tokens = Vec::new();
        tokenize(cluster.line, &mut tokens, &mut String::new());
        let text = replace_tokens(
            cluster.line,
            tokens.iter().map(|token| token.text.len()).zip(cluster.tokens.iter().copied()),
        );

        let hasher = foldhash::fast::FixedState::default();
        let mut placeholder_columns = Vec::new();
        let mut column_key = hasher.hash_one("start");
        let mut from = 0;
        for (offset, _) in text.match_indices(PLACEHOLDER) {
            let literal = &text[from..offset];
            column_key = if ends_with_key_separator(&text.as_bytes()[..offset]) {
                hasher.hash_one(("key", key_suffix(literal)))
            } else if literal.bytes().any(is_word_byte) {
                hasher.hash_one((self.templates.len(), offset))
            } else {
                hasher.hash_one((column_key, literal))
            };
            from = offset + PLACEHOLDER.len_utf8();
            placeholder_columns.push(*columns.entry(column_key).or_insert_with(|| {
                self.columns.push(TokenColumn::default());
                self.columns.len() as u32 - 1
            }));
        }

        self.templates.push((text, placeholder_columns));
        cluster.template = self.templates.len() as u64;
    }

    /// Appends the variable tokens of each line to their columns.
    fn fill_columns(
        &mut self,
        groups: &[LineGroup<'a>],
        clusters: &[GroupCluster<'a>],
        row_groups: &[Option<usize>],
        mut variable_tokens: &[&'a str],
    ) {
        let mappings: Vec<ColumnMapping<'a>> =
            groups.iter().map(|group| self.column_mapping(group, clusters)).collect();

        for (group, row) in row_groups.iter().zip(0u32..) {
            let Some(mapping) = group.map(|group| &mappings[group]) else { continue };
            self.row_templates[row as usize] = mapping.template;

            let (row_tokens, rest) = variable_tokens.split_at(mapping.variable_count);
            let mut row_tokens = row_tokens.iter();
            for (column, token) in &mapping.tokens {
                if let Some(token) = token.or_else(|| row_tokens.next().copied()) {
                    let column = &mut self.columns[*column as usize];
                    column.tokens.push(token);
                    column.rows.push(row);
                }
            }
            variable_tokens = rest;
        }
    }

    /// Maps the tokens of a group's lines to the columns of its template.
    fn column_mapping(&self, group: &LineGroup<'a>, clusters: &[GroupCluster<'a>]) -> ColumnMapping<'a> {
        let cluster = &clusters[group.cluster];
        let template = (cluster.template as usize).checked_sub(1).map(|index| &self.templates[index]);
        let columns = template.map_or(&[][..], |(_, columns)| columns);
        let tokens = group.tokens.iter().zip(&cluster.tokens).filter(|(_, constant)| constant.is_none());
        let tokens = tokens.map(|(token, _)| (!token.is_variable).then_some(token.text));
        ColumnMapping {
            template: cluster.template,
            tokens: columns.iter().copied().zip(tokens).collect(),
            variable_count: group.tokens.iter().filter(|token| token.is_variable).count(),
        }
    }
}

/// The mapping from the tokens of a group's lines to columns.
struct ColumnMapping<'a> {
    template: u64,
    /// The column of each placeholder, with its token if that is constant within the group.
    tokens: Vec<(u32, Option<&'a str>)>,
    /// The number of variable tokens per line.
    variable_count: usize,
}

/// Returns the suffix of `literal` that starts at its last word. This is the key and separator that precede a
/// value.
fn key_suffix(literal: &str) -> &str {
    let bytes = literal.as_bytes();
    let end = bytes.iter().rposition(|byte| is_word_byte(*byte)).map_or(0, |offset| offset + 1);
    let start = bytes[..end].iter().rposition(|byte| !is_word_byte(*byte)).map_or(0, |offset| offset + 1);
    literal.get(start..).unwrap_or(literal)
}
