//! Lets storage run a query's parser once per line template instead of once per line.
//!
//! A template represents all lines that differ only in some tokens, each of which is replaced by
//! [`PLACEHOLDER`]. A [`FieldQuery`] runs the parser on a template, and records the tokens that make up each
//! label. Storage then reads only those tokens, applies the label filters to them, and passes them to
//! [`Pipeline::run_with_fields`](super::Pipeline::run_with_fields). If the labels of a template cannot be
//! determined exactly, its lines are rebuilt and parsed.

mod literal_masks;
mod query;
mod split;
mod template;

pub use literal_masks::{LiteralMasks, advance_through_token, is_word_byte};
pub use query::{FieldMatch, FieldQuery, StreamFieldQuery};
pub use split::{LeafField, LineFormat, split_fields};
pub use template::{LineTemplate, TemplateField, TemplateFields, TokenRule, ValuePiece};

/// Replaces each variable token in a line template.
pub const PLACEHOLDER: char = '\u{1}';
