//! The declaration of a route, which decides how its requests are authorized. `tricord_api::routes` has the
//! table of all routes.

use axum::extract::Request;
use axum::http::Method;

/// Returns the route that serves a method and a normalized path.
pub type RouteLookup = fn(&Method, &str) -> Option<&'static Route>;

/// The credentials and permissions that a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteAccess {
    /// No credentials, and no rate limit. The route reveals only liveness or readiness.
    Probe,
    /// No credentials.
    Public,
    /// Valid credentials, without a tenant or a permission. The handler gets a [`crate::ClientIdentity`].
    Identity,
    /// Valid credentials for the tenant, with any permission.
    Any,
    /// The read permission for each tenant that the request names.
    Read,
    /// The write permission for the tenant.
    Write,
    /// The admin permission, or both read and write, for the tenant.
    Responder,
    /// The admin permission for the tenant.
    Admin,
    /// The admin permission for `*`, because the request affects all tenants.
    Cluster,
}

/// A rule that applies to a route in addition to those that its access implies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteOption {
    /// Requests are recorded in the audit log.
    Audited,
    /// The search is personal data, so the audit log has only its time range.
    PersonalSearch,
    /// Pages from other origins can send requests only if their origin is listed, and not merely matched by `*`.
    SameOrigin,
    /// Without authentication, only a client on the server's machine may make changes. See [`crate::SetupRestriction`].
    Setup,
    /// Browser tokens are accepted.
    BrowserToken,
    /// The route is a gRPC service.
    Grpc,
    /// Senders of telemetry use the route. Self-monitoring traces only a sample of its requests, and it stays open if
    /// sign-in allows anonymous writes.
    Ingestion,
}

/// The methods, paths and access rules of one operation.
#[derive(Debug)]
pub struct Route {
    /// The methods. `GET` includes `HEAD`.
    pub methods: &'static [Method],
    /// The route is served under each of these prefixes.
    pub prefixes: &'static [&'static str],
    /// The path and its aliases, in axum's syntax.
    pub paths: &'static [&'static str],
    /// The required credentials and permissions.
    pub access: RouteAccess,
    /// Further rules.
    pub options: &'static [RouteOption],
}

impl Route {
    /// Creates the rules for requests that are not identified by a path of the table.
    #[must_use]
    pub const fn without_path(access: RouteAccess, options: &'static [RouteOption]) -> Self {
        Self { methods: &[], prefixes: &[], paths: &[], access, options }
    }

    /// Returns the route that the authenticator found for a request.
    #[must_use]
    pub fn from_request(request: &Request) -> Option<&'static Self> {
        request.extensions().get().copied()
    }

    /// Returns every path with every prefix. The first is the canonical path.
    #[must_use]
    pub fn full_paths(&self) -> Vec<String> {
        let prefixes = self.prefixes.iter();
        prefixes.flat_map(|prefix| self.paths.iter().map(move |path| format!("{prefix}{path}"))).collect()
    }

    /// Returns whether requests are recorded in the audit log.
    #[must_use]
    pub fn is_audited(&self) -> bool {
        self.is_administrative_change() || self.options.contains(&RouteOption::Audited)
    }

    pub(crate) fn is_same_origin_only(&self) -> bool {
        self.is_administrative_change() || self.options.contains(&RouteOption::SameOrigin)
    }

    fn is_administrative_change(&self) -> bool {
        matches!(self.access, RouteAccess::Responder | RouteAccess::Admin | RouteAccess::Cluster)
            && self.methods != [Method::GET]
    }
}

/// Returns the access that a request requires. A request without a route reaches no handler, so any client of
/// the tenant may see the error.
pub(crate) fn required_access(request: &Request) -> RouteAccess {
    Route::from_request(request).map_or(RouteAccess::Any, |route| route.access)
}

pub(crate) fn has_option(request: &Request, option: RouteOption) -> bool {
    Route::from_request(request).is_some_and(|route| route.options.contains(&option))
}

/// Returns a request for a route that requires `access`.
#[cfg(test)]
pub(crate) fn test_request(access: RouteAccess) -> axum::http::request::Builder {
    let route: &'static Route = Box::leak(Box::new(Route::without_path(access, &[])));
    Request::builder().extension(route)
}
