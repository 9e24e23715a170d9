//! Sessions of the web UI, and API tokens.

use crate::types::access::{
    CreatedToken, OidcCallback, OidcRedirect, OidcStartParams, SignInMethods, TokenDefinition, TokenList,
};

crate::endpoint::endpoints! {
    group "access";

    under ["/api/v1"] {
        /// List the ways to sign in to the web UI
        SIGN_IN_METHODS(()) -> SignInMethods = GET ["/session/methods"], Public;
        /// Exchange the request's password or token for a [session cookie](security.md#sessions)
        START_SESSION(()) -> () = POST ["/session"], Identity + SameOrigin + Audited;
        /// End the session of the request's cookie
        END_SESSION(()) -> () = DELETE ["/session"], Public + SameOrigin;
        /// Start a [sign-in with OIDC](../operate/security.md#single-sign-on)
        START_OIDC(OidcStartParams) -> OidcRedirect = POST ["/session/oidc"], Public + SameOrigin;
        /// Exchange the provider's authorization code for a session cookie
        FINISH_OIDC((), OidcCallback) -> () = POST ["/session/oidc/callback"], Public + SameOrigin + Audited;
        /// End all [sessions](security.md#sessions) of a user, or of everyone if the name is `*`
        END_USER_SESSIONS(()) -> () = DELETE ["/admin/sessions/{name}"], Cluster;
        /// List the [tokens in the metadata group](../operate/security.md#managing-tokens)
        LIST_TOKENS(()) -> TokenList = GET ["/admin/tokens"], Cluster;
        /// Create a token, and return its secret
        CREATE_TOKEN((), TokenDefinition) -> CreatedToken = POST ["/admin/tokens"], Cluster;
        /// Revoke a token with all its secrets
        REVOKE_TOKEN(()) -> () = DELETE ["/admin/tokens/{name}"], Cluster;
    }
}
