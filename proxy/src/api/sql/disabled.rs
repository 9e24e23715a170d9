//! The responses of a build without the feature `sql`.

use bytes::Bytes;
use tricord_correlation::tags::UploadCells;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::resources::QueryResources;

use crate::api::reply::ErrorReply;
use crate::state::Proxy;

pub(in crate::api) async fn query() -> ErrorReply {
    unsupported("SQL").into()
}

pub(in crate::api) async fn read_parquet(
    _: &Proxy,
    _: Bytes,
) -> Result<(UploadCells, QueryResources), Error> {
    Err(unsupported("Parquet"))
}

fn unsupported(subject: &str) -> Error {
    Error::BadData(format!("this build does not support {subject}; build tricord with the Cargo feature sql"))
}
