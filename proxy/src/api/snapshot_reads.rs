//! Directs a request that names a snapshot to the snapshot's archive.
//!
//! Authorization has already checked the request against the owner of the snapshot, which is the tenant in its
//! header. Handlers then see the archive as the request's tenant.

use axum::http::HeaderMap;
use axum::http::request::Parts;
use tricord_api::routes;
use tricord_auth::RouteAccess;
use tricord_correlation::snapshots;
use tricord_engine::{Error, TenantSet};

use super::params::RequestParams;
use crate::state::Proxy;

const SNAPSHOT_HEADER: &str = "x-tricord-snapshot";
const SNAPSHOT_PARAMETER: &str = "snapshot";

/// Returns the tenants whose data a request reads: the archive of the snapshot that it names, or else
/// `tenants`. Fails if a request that names a snapshot is not a query.
pub(super) async fn resolve_tenants(
    proxy: &Proxy,
    request: &Parts,
    params: &RequestParams,
    tenants: TenantSet,
) -> Result<TenantSet, Error> {
    let Some(name) = requested_snapshot(&request.headers, params)? else { return Ok(tenants) };
    let route = routes::find(&request.method, request.uri.path());
    if route.is_none_or(|route| route.access != RouteAccess::Read) {
        return Err(read_only_error());
    }
    Ok(snapshots::open(proxy.engine(), tenants.single()?, name).await?.into())
}

pub(super) fn read_only_error() -> Error {
    Error::BadData(
        "snapshots are read-only; remove the X-Tricord-Snapshot header and the snapshot parameter".to_owned(),
    )
}

/// Returns the snapshot name in the header or the parameter. An empty value selects the live data.
fn requested_snapshot<'a>(
    headers: &'a HeaderMap,
    params: &'a RequestParams,
) -> Result<Option<&'a str>, Error> {
    let in_headers =
        headers.get_all(SNAPSHOT_HEADER).iter().map(|value| value.to_str().unwrap_or("\u{fffd}"));
    let mut names = in_headers.chain(params.all(SNAPSHOT_PARAMETER)).filter(|name| !name.is_empty());
    let first = names.next();
    if names.all(|name| Some(name) == first) {
        Ok(first)
    } else {
        Err(Error::BadData("the request names several snapshots; a query can read only one".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_and_parameter_must_agree() {
        for (header, query, expected) in [
            ("", "snapshot=", Some(None)),
            ("a", "", Some(Some("a"))),
            ("", "snapshot=a", Some(Some("a"))),
            ("a", "snapshot=a", Some(Some("a"))),
            ("a", "snapshot=b", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(SNAPSHOT_HEADER, header.parse().unwrap());
            let params = RequestParams::parse(&[query.as_bytes()]);
            assert_eq!(requested_snapshot(&headers, &params).ok(), expected, "{header} {query}");
        }
    }
}
