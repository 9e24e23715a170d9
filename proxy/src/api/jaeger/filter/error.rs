//! The error for an invalid filter.

use tricord_engine::Error;

pub(super) fn invalid_filter(reason: impl std::fmt::Display) -> Error {
    Error::invalid_parameter("filter", reason)
}
