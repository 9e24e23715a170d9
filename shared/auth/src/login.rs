//! Credentials from protocols other than HTTP. They are checked as an HTTP request, so that every protocol
//! follows the same rules.

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tricord_model::Tenant;

use crate::rejection::AuthRejection;
use crate::route::{Route, RouteAccess};

/// The credentials of a connection. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Login {
    authorization: Option<HeaderValue>,
}

impl Login {
    pub(crate) fn from_password(user: &str, password: &str) -> Self {
        // Basic authentication would read the part of the name after a colon as part of the password.
        if user.contains(':') {
            return Self::default();
        }
        Self::from_header(&format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
    }

    pub(crate) fn from_token(token: &str) -> Self {
        Self::from_header(&format!("Bearer {token}"))
    }

    fn from_header(text: &str) -> Self {
        let mut authorization = HeaderValue::from_str(text).ok();
        authorization.iter_mut().for_each(|value| value.set_sensitive(true));
        Self { authorization }
    }

    /// Returns the request with which an HTTP client with these credentials would query `tenant`.
    pub(crate) fn read_request(&self, tenant: Option<&Tenant>) -> Result<Request, LoginError> {
        static QUERY: Route = Route::without_path(RouteAccess::Read, &[]);

        let mut request = Request::builder().extension(&QUERY);
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization.clone());
        }
        if let Some(tenant) = tenant {
            request = request.header(Tenant::HEADER, tenant.as_str());
        }
        request.body(Body::empty()).map_err(|error| LoginError::Forbidden(error.to_string()))
    }
}

/// Returns the tenant of an authorized request.
pub(crate) fn request_tenant(request: &Request) -> Result<Tenant, LoginError> {
    let name = request.headers().get(Tenant::HEADER).map_or(Ok(Tenant::DEFAULT), HeaderValue::to_str);
    Tenant::new(name.unwrap_or_default()).map_err(|error| LoginError::Forbidden(error.to_string()))
}

/// The reason why a [`Login`] is rejected.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// The credentials are missing or invalid.
    #[error("{0}")]
    Unauthenticated(String),
    /// The credentials do not permit reading the tenant.
    #[error("{0}")]
    Forbidden(String),
    /// The credentials cannot be checked now, or the rate limit is exceeded. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl From<AuthRejection> for LoginError {
    fn from(rejection: AuthRejection) -> Self {
        let message = rejection.message().to_owned();
        match rejection {
            AuthRejection::Unauthenticated => Self::Unauthenticated(message),
            AuthRejection::Forbidden(_) | AuthRejection::UntrustedPeer(_) => Self::Forbidden(message),
            AuthRejection::Busy
            | AuthRejection::Unverifiable
            | AuthRejection::Starting
            | AuthRejection::RateLimited(_) => Self::Unavailable(message),
        }
    }
}
