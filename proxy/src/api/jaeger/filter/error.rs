//! The error for an invalid filter.

use tricord_proxy_engine::Error;

pub(super) fn wrong(why: impl std::fmt::Display) -> Error {
    Error::parameter("filter", why)
}
