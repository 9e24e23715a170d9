//! Signed tokens that let the recipient of a notification acknowledge a page without credentials.
//!
//! A token is `PAYLOAD.SIGNATURE`, both in unpadded URL-safe base64. The payload is the expiry time as eight
//! big-endian bytes, followed by the tenant, the page ID and the person, separated by NUL bytes, and
//! optionally by the page's revision. The signature is the payload's HMAC-SHA256, truncated to 128 bits because
//! chat messages have a size limit.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, Mac};
use sha2::Sha256;
use tricord_http_client::Secret;
use tricord_model::Tenant;

/// The path of the route that accepts tokens, relative to the external URL.
pub(crate) const ACKNOWLEDGEMENT_PATH: &str = "/on-call/acknowledge";

/// It is readable, because release 0.3.0 records the revision as a part of the person's name.
const REVISION_SEPARATOR: &str = " at revision ";
const SIGNATURE_BYTES: usize = 16;
/// Keeps a signature from being valid for another purpose if an operator reuses the secret.
const SIGNATURE_CONTEXT: &[u8] = b"tricord acknowledgement link v1\0";

/// Permission for one person to acknowledge one page until an expiry time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AcknowledgementLink {
    pub(crate) tenant: Tenant,
    /// The page ID.
    pub(crate) page: String,
    /// The name under which the acknowledgement is recorded.
    pub(crate) person: String,
    /// The revision of the page up to which the notification lists the alerts.
    pub(crate) revision: Option<i64>,
    pub(crate) expires_ms: i64,
}

/// The reason why a token is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkRejection {
    /// The token is malformed, has a wrong signature, or names a tenant without a secret. The cases are not
    /// distinguished, so that a token cannot be used to find out which tenants exist.
    Invalid,
    /// The token is authentic, but its expiry time has passed.
    Expired,
}

impl AcknowledgementLink {
    /// Returns the token, which needs no escaping in a URL.
    pub(crate) fn sign(&self, secret: &Secret) -> String {
        let mut payload = self.expires_ms.to_be_bytes().to_vec();
        payload.extend(format!("{}\0{}\0{}", self.tenant, self.page, self.person).bytes());
        if let Some(revision) = self.revision {
            payload.extend(format!("{REVISION_SEPARATOR}{revision}").bytes());
        }
        let signature = payload_mac(secret, &payload).finalize().into_bytes();
        let signature = URL_SAFE_NO_PAD.encode(&signature[..SIGNATURE_BYTES]);
        format!("{}.{signature}", URL_SAFE_NO_PAD.encode(payload))
    }

    /// Parses `token` and checks its signature in constant time, with the secret that `find_secret` returns
    /// for the token's tenant.
    pub(crate) fn verify(
        token: &str,
        find_secret: impl FnOnce(&Tenant) -> Option<Secret>,
        now_ms: i64,
    ) -> Result<Self, LinkRejection> {
        let (payload, signature) = decode_token(token).ok_or(LinkRejection::Invalid)?;
        let link = Self::from_payload(&payload).ok_or(LinkRejection::Invalid)?;
        let secret = find_secret(&link.tenant);
        // The HMAC is also computed without a secret, so that an unknown tenant takes about as long.
        let mac = payload_mac(secret.as_ref().unwrap_or(&Secret::default()), &payload);
        if mac.verify_truncated_left(&signature).is_err() || secret.is_none() {
            return Err(LinkRejection::Invalid);
        }
        if now_ms >= link.expires_ms {
            return Err(LinkRejection::Expired);
        }
        Ok(link)
    }

    fn from_payload(payload: &[u8]) -> Option<Self> {
        let (expiry, names) = payload.split_first_chunk()?;
        let names = std::str::from_utf8(names).ok()?;
        let (names, revision) = match names.rsplit_once(REVISION_SEPARATOR) {
            Some((names, revision)) => (names, Some(revision.parse::<i64>().ok()?)),
            None => (names, None),
        };

        let mut names = names.splitn(3, '\0');
        Some(Self {
            tenant: Tenant::new(names.next()?).ok()?,
            page: names.next()?.to_owned(),
            person: names.next()?.to_owned(),
            revision,
            expires_ms: i64::from_be_bytes(*expiry),
        })
    }
}

/// Returns the payload and the signature. The signature's length is fixed, because the comparison would
/// accept a shorter prefix.
fn decode_token(token: &str) -> Option<(Vec<u8>, [u8; SIGNATURE_BYTES])> {
    let (payload, signature) = token.split_once('.')?;
    Some((URL_SAFE_NO_PAD.decode(payload).ok()?, URL_SAFE_NO_PAD.decode(signature).ok()?.try_into().ok()?))
}

fn payload_mac(secret: &Secret, payload: &[u8]) -> Hmac<Sha256> {
    let Ok(mac) = Hmac::<Sha256>::new_from_slice(secret.0.as_bytes()) else {
        unreachable!("HMAC accepts keys of any length");
    };
    mac.chain_update(SIGNATURE_CONTEXT).chain_update(payload)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXPIRY_MS: i64 = 1_800_000_000_000;

    fn secret(tenant: &str) -> Secret {
        Secret(format!("the link secret of {tenant}"))
    }

    fn link(tenant: &str) -> AcknowledgementLink {
        AcknowledgementLink {
            tenant: Tenant::new(tenant).unwrap(),
            page: "0123456789abcdef".to_owned(),
            person: "first-responder/值班".to_owned(),
            revision: Some(EXPIRY_MS - 1),
            expires_ms: EXPIRY_MS,
        }
    }

    fn verify(token: &str, now_ms: i64) -> Result<AcknowledgementLink, LinkRejection> {
        let find_secret = |tenant: &Tenant| (tenant.as_str() != "unknown").then(|| secret(tenant.as_str()));
        AcknowledgementLink::verify(token, find_secret, now_ms)
    }

    #[test]
    fn token_is_url_safe_and_valid_until_it_expires() {
        let token = link("shop").sign(&secret("shop"));
        assert!(token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)), "{token}");
        assert_eq!(verify(&token, EXPIRY_MS - 1), Ok(link("shop")));
        assert_eq!(verify(&token, EXPIRY_MS), Err(LinkRejection::Expired));

        let (payload, _) = decode_token(&token).unwrap();
        assert!(payload.ends_with("\0first-responder/值班 at revision 1799999999999".as_bytes()));
    }

    #[test]
    fn changed_or_truncated_token_is_invalid() {
        let token = link("shop").sign(&secret("shop"));
        for (index, original) in token.char_indices() {
            let replacement = if original == 'A' { 'Q' } else { 'A' };
            let changed = format!("{}{replacement}{}", &token[..index], &token[index + 1..]);
            assert_eq!(verify(&changed, 0), Err(LinkRejection::Invalid), "{changed}");
            assert_eq!(verify(&token[..index], 0), Err(LinkRejection::Invalid), "first {index} bytes");
        }
    }

    #[test]
    fn only_the_secret_of_the_named_tenant_is_accepted() {
        for token in [link("bank").sign(&secret("shop")), link("unknown").sign(&Secret::default())] {
            assert_eq!(verify(&token, 0), Err(LinkRejection::Invalid));
            assert_eq!(verify(&token, EXPIRY_MS), Err(LinkRejection::Invalid));
        }
    }
}
