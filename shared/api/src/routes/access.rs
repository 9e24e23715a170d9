//! Sessions of the web UI, users and API tokens.

use crate::types::access::{
    CreatedToken, Invitation, InvitationAcceptance, InvitedUser, OidcCallback, OidcRedirect, OidcStartParams,
    SignInMethods, SignInSettings, TokenDefinition, TokenList, UserGrant, UserList,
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
        /// Set the `password` of an invitation's user, and start a session
        ACCEPT_INVITATION((), InvitationAcceptance) -> InvitedUser = POST ["/session/invitation"], Public + SameOrigin + Audited;
        /// [Turn sign-in on](../operate/security.md#invite-teammates), or change whether senders need credentials
        SET_SIGN_IN((), SignInSettings) -> () = PUT ["/admin/sign-in"], Cluster + Setup;
        /// List the users
        LIST_USERS(()) -> UserList = GET ["/admin/users"], Cluster + Setup;
        /// Create a user with a `role` and `tenants`, and return an invitation
        INVITE_USER((), UserGrant) -> Invitation = POST ["/admin/users/{name}"], Cluster;
        /// Change the role and tenants of a user
        CHANGE_USER((), UserGrant) -> () = PUT ["/admin/users/{name}"], Cluster;
        /// Delete a user, which ends the user's sessions
        DELETE_USER(()) -> () = DELETE ["/admin/users/{name}"], Cluster;
        /// Replace the invitation of a user, or create one to reset the password
        RENEW_INVITATION(()) -> Invitation = POST ["/admin/users/{name}/invitation"], Cluster;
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
