//! The four types of PromQL expressions.

use tricord_model::named_enum;

named_enum! {
    /// The type of an expression.
    ///
    /// The HTTP API uses the names.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub enum ValueType {
        /// A number at each step.
        Scalar = "scalar",
        /// A string.
        String = "string",
        /// A value per series at each step.
        Vector = "vector",
        /// A range of samples per series at each step.
        Matrix = "matrix",
    }
}

impl ValueType {
    /// Returns the name that error messages use.
    #[must_use]
    pub fn describe(self) -> &'static str {
        match self {
            Self::Scalar => "scalar",
            Self::String => "string",
            Self::Vector => "instant vector",
            Self::Matrix => "range vector",
        }
    }
}
