//! The responses of a build without the feature `sql`.

use bytes::Bytes;
use tricord_api::types::sql::{SqlParams, SqlResult};
use tricord_correlation::tags::UploadCells;
use tricord_engine::Error;
use tricord_engine::resources::QueryResources;
use tricord_fragment::sql::SerializedPlan;

use crate::api::typed_handler::{ApiCall, ApiResult};
use crate::state::Proxy;

pub(in crate::api) async fn query(_: ApiCall, _: SqlParams) -> ApiResult<SqlResult> {
    Err(unsupported("SQL"))
}

pub(in crate::api) async fn read_parquet(
    _: &Proxy,
    _: Bytes,
) -> Result<(UploadCells, QueryResources), Error> {
    Err(unsupported("Parquet"))
}

pub(in crate::api) async fn sanitize_plan(_: &Proxy, _: SerializedPlan, _: usize) -> Option<SerializedPlan> {
    None
}

fn unsupported(subject: &str) -> Error {
    Error::BadData(format!("this build does not support {subject}; build tricord with the Cargo feature sql"))
}
