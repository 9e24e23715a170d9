//! Generates and describes the API tokens in the metadata group, for the command line and the HTTP API.

use std::collections::BTreeMap;

use tricord_api::types::access::{SecretSummary, TokenList, TokenSummary};
use tricord_metadata_client::convert;
use tricord_model::{SignInRequirement, TokenCredential};
use tricord_wire::proto::metadata as pb;

/// Returns a new secret. Its prefix lets secret scanners recognize it.
pub fn generate_token() -> String {
    format!("tricord_{}", tricord_auth::generate_secret())
}

/// Lists the tokens in a cluster status, with the last use of each secret.
pub fn list_tokens(status: pb::MetadataStatusResponse) -> TokenList {
    let last_uses: BTreeMap<(String, String), i64> =
        status.credentials.into_iter().map(|used| ((used.name, used.secret), used.last_used_s)).collect();

    let summarize = |(name, credential): (String, TokenCredential)| {
        let summarize_secret = |(mut id, created_s): (String, i64)| {
            id.truncate(TokenCredential::SECRET_ID_DIGITS);
            let last_used = last_uses.get(&(name.clone(), id.clone())).copied().map(format_time);
            SecretSummary { id, created: format_time(created_s), last_used }
        };
        let TokenCredential { tenants, rights, secrets, origins } = credential;
        let secrets = secrets.into_iter().map(summarize_secret).collect();
        TokenSummary { name, tenants, rights, secrets, origins }
    };

    let credentials = status.map.unwrap_or_default().credentials;
    let credentials = credentials.into_iter().map(convert::credential_from_proto);
    let tokens = credentials.filter(|(_, token)| SignInRequirement::from_token(token).is_none());
    TokenList { tokens: tokens.map(summarize).collect() }
}

fn format_time(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).map_or_else(|_| seconds.to_string(), |time| time.to_string())
}
