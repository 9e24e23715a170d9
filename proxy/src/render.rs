//! Renders results in Prometheus' JSON and exposition formats, and query plans as text. The JSON is written
//! directly to a buffer, without serde, because a response may contain millions of numbers.

mod explain;
mod exposition;
mod histogram;
mod json;
mod number;
mod result;
mod timestamps;
mod value;

pub use explain::{PromqlExplainOutput, SubplanExplainOutput, render_promql_plan, render_subplans};
pub(crate) use exposition::ExpositionWriter;
pub use json::{SuccessEnvelope, write_string};
pub(crate) use result::write_point;
pub use result::{ResultShape, ResultWriter, write_result};
pub(crate) use value::write_pairs;
pub use value::{metadata_json, write_exemplars, write_labels};
