//! The secret that the processes of a cluster and the administrative commands present on the RPC port.

use axum::extract::Request;
use axum::http::{HeaderValue, header};
use sha2::{Digest, Sha256};

use crate::rejection::AuthRejection;

/// The header with the secret of a caller that expects the RPC port to have it too.
pub const RPC_SECRET_HEADER: &str = "x-tricord-rpc-secret";
/// The header with the secret of a caller that also works with an RPC port without one.
pub const OPTIONAL_RPC_SECRET_HEADER: &str = "x-tricord-optional-rpc-secret";
/// The response header that names the secret's file. Only a caller that may read the file gains from it.
pub const RPC_SECRET_FILE_HEADER: &str = "x-tricord-rpc-secret-file";

/// The secret of an RPC port.
pub struct PeerSecret {
    digest: [u8; 32],
    pub(crate) file_header: Option<HeaderValue>,
    pub(crate) is_required: Box<dyn Fn() -> bool + Send + Sync>,
}

impl std::fmt::Debug for PeerSecret {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("PeerSecret").finish_non_exhaustive()
    }
}

impl PeerSecret {
    /// Creates the check for `secret`. `file_header` is the value of [`RPC_SECRET_FILE_HEADER`]. While `is_required`
    /// returns false, all calls pass.
    #[must_use]
    pub fn new(secret: &str, file_header: &str, is_required: Box<dyn Fn() -> bool + Send + Sync>) -> Self {
        let file_header = HeaderValue::from_bytes(file_header.as_bytes()).ok();
        Self { digest: Sha256::digest(secret).into(), file_header, is_required }
    }

    /// Compares hashes, so that the duration reveals nothing about the secret.
    fn matches(&self, presented: &HeaderValue) -> bool {
        let digest: [u8; 32] = Sha256::digest(presented.as_bytes()).into();
        digest == self.digest
    }
}

/// Checks a call to an RPC port that has the secret `own`.
pub(crate) fn check_peer(request: &Request, own: Option<&PeerSecret>) -> Result<(), AuthRejection> {
    let headers = request.headers();
    let expected = headers.get(RPC_SECRET_HEADER);
    let presented = expected.or_else(|| headers.get(OPTIONAL_RPC_SECRET_HEADER));

    let problem = match own {
        // A page can post a gRPC message over HTTP/1. Browsers send this header with every POST.
        _ if headers.contains_key(header::ORIGIN) => "browsers cannot use internal RPC",
        Some(own) if (own.is_required)() && !presented.is_some_and(|secret| own.matches(secret)) => {
            "unauthenticated: the RPC secret is missing or wrong; set --rpc-secret-file to a copy of the \
             server's secret, or run the command on its machine as the user who runs the server"
        }
        // Otherwise, a process that was started without the secret would leave its port open unnoticed.
        None if expected.is_some() => {
            "the caller has an RPC secret, but the server has none; set --rpc-secret-file on all processes"
        }
        _ => return Ok(()),
    };
    Err(AuthRejection::UntrustedPeer(problem))
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn calls_need_the_secret_on_both_sides_unless_it_is_optional() {
        let secret = |is_required: bool| PeerSecret::new("right", "", Box::new(move || is_required));
        let ports = [Some(secret(true)), Some(secret(false)), None];

        for (name, value, expected) in [
            (RPC_SECRET_HEADER, "right", [true, true, false]),
            (OPTIONAL_RPC_SECRET_HEADER, "right", [true, true, true]),
            (RPC_SECRET_HEADER, "wrong", [false, true, false]),
            (OPTIONAL_RPC_SECRET_HEADER, "", [false, true, true]),
            ("accept", "right", [false, true, true]),
            ("origin", "http://localhost:7301", [false, false, false]),
        ] {
            let request = Request::post("/").header(name, value).body(Body::empty()).unwrap();
            let accepted = ports.each_ref().map(|own| check_peer(&request, own.as_ref()).is_ok());
            assert_eq!(accepted, expected, "{name}: {value}");
        }
    }
}
