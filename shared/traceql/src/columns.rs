//! Evaluates filters on columnar span data. A condition on one attribute is evaluated once per dictionary
//! entry instead of once per span.

use std::collections::BTreeSet;

use crate::ast::{Attribute, Intrinsic, Scope};
use crate::filter::{Filter, Node, Place};
use crate::rows::Rows;
use crate::spans::{Head, Spans, Values};
use crate::value::Value;

/// The dictionary-encoded values of one attribute, with one row per span.
#[derive(Clone, Debug, Default)]
pub struct Column {
    /// For each row, the index of its value in `values`.
    pub codes: Vec<u32>,
    /// The dictionary. It may contain duplicates.
    pub values: Vec<Values<'static>>,
}

/// Columnar access to a batch of spans.
pub trait Columns {
    /// The error returned if a column cannot be read.
    type Error;

    /// Returns the number of rows.
    fn count(&self) -> usize;

    /// Returns the column of an attribute, or `None` if the attribute is not available as a column.
    ///
    /// # Errors
    /// Fails if the column is corrupt.
    fn column(&mut self, attribute: &Attribute) -> Result<Option<Column>, Self::Error>;

    /// Returns the rows of the spans that have no parent.
    fn roots(&self) -> Rows;

    /// Returns the duration of each span in nanoseconds.
    fn durations(&self) -> Vec<i64>;

    /// Returns the start time of each span in Unix nanoseconds.
    fn starts(&self) -> Vec<u64>;

    /// Returns the sampling weight of each span, which is the number of original spans that it represents.
    /// `None` means that all weights are 1.
    ///
    /// # Errors
    /// Fails if the sampling data is corrupt.
    fn weights(&mut self) -> Result<Option<Vec<u64>>, Self::Error> {
        Ok(None)
    }
}

/// A placeholder span that returns the same value for every attribute. Used to evaluate a condition on one
/// dictionary entry.
struct Only<'a>(&'a Values<'static>);

impl Spans for Only<'_> {
    fn count(&self) -> usize {
        1
    }

    fn head(&self, _: usize) -> Head {
        Head::default()
    }

    fn members(&self, _: usize, _: Scope) -> usize {
        0
    }

    fn values(&self, _: usize, _: &Attribute, _: usize) -> Values<'_> {
        self.0.borrowed()
    }

    fn names(&self, _: usize, _: Scope) -> Vec<&str> {
        Vec::new()
    }
}

impl Filter {
    /// Returns the rows that may match, and whether that set is exact. If it is not, the caller must evaluate
    /// the filter on each returned row.
    ///
    /// # Errors
    /// Fails if a column cannot be read.
    pub fn rows<C: Columns>(&self, columns: &mut C) -> Result<(Rows, bool), C::Error> {
        rows(&self.node, columns)
    }
}

/// Evaluates a condition on `duration` row by row, because nearly all durations are distinct. A comparison
/// with a literal takes a fast path.
fn by_duration<C: Columns>(node: &Node, columns: &C) -> Rows {
    let durations = columns.durations();
    if let Node::Binary(op, left, right) = node
        && let (Node::Attribute(_), Node::Value(with)) = (&**left, &**right)
    {
        return Rows::of(durations.len(), |row| Value::Duration(durations[row]).holds(*op, with));
    }
    Rows::of(durations.len(), |row| {
        let value = Values::from(Value::Duration(durations[row]));
        Place::alone(&Only(&value), 0).holds(node)
    })
}

fn rows<C: Columns>(node: &Node, columns: &mut C) -> Result<(Rows, bool), C::Error> {
    let count = columns.count();
    let mut attributes = BTreeSet::new();
    if node.attributes(&mut attributes) {
        match attributes.into_iter().collect::<Vec<_>>().as_slice() {
            [] => {
                let nothing = Values::default();
                let holds = Place::alone(&Only(&nothing), 0).holds(node);
                return Ok((if holds { Rows::all(count) } else { Rows::none(count) }, true));
            }
            [Attribute::Intrinsic(Intrinsic::Duration)] => return Ok((by_duration(node, columns), true)),
            [attribute] => {
                if let Some(Column { codes, values }) = columns.column(attribute)? {
                    let truths: Vec<bool> =
                        values.iter().map(|value| Place::alone(&Only(value), 0).holds(node)).collect();
                    if truths.iter().all(|truth| *truth == truths[0]) {
                        let holds = truths.first().copied().unwrap_or(false);
                        return Ok((if holds { Rows::all(count) } else { Rows::none(count) }, true));
                    }
                    return Ok((Rows::of(count, |row| truths[codes[row] as usize]), true));
                }
            }
            _ => {}
        }
    }
    match node {
        Node::IsRoot => Ok((columns.roots(), true)),
        Node::And(all) => {
            let (mut found, mut is_sure) = (Rows::all(count), true);
            for node in all {
                let (rows, of) = rows(node, columns)?;
                found.and(&rows);
                is_sure &= of;
                if found.is_empty() {
                    return Ok((found, true));
                }
            }
            Ok((found, is_sure))
        }
        Node::Or(any) => {
            let (mut found, mut is_sure) = (Rows::none(count), true);
            for node in any {
                let (rows, of) = rows(node, columns)?;
                found.or(&rows);
                is_sure &= of;
            }
            Ok((found, is_sure))
        }
        _ => Ok((Rows::all(count), false)),
    }
}
