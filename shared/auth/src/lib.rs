//! Authentication and authorization for listeners: TLS, client certificates, basic authentication, bearer
//! tokens, OIDC and the certificates that cluster members present to each other.
//!
//! [`WebConfig`] parses Prometheus' web configuration file, which configures TLS and users. [`AccessPolicy`]
//! parses the access file, which grants tenants and permissions to users and tokens. The server passes each
//! request through an [`Authenticator`], in which both can be replaced at run time.

mod access;
mod agent_listener;
mod audit;
mod authenticator;
mod browser;
mod browser_token;
mod config;
mod cookie;
mod credentials;
mod error;
mod identity;
mod login;
mod oidc;
mod peer_secret;
mod permissions;
mod refresh;
mod rejection;
mod route;
mod rules;
mod session;
mod setup_guard;
mod tls;
mod user_table;
mod users;

pub use access::AccessPolicy;
pub use audit::audit_detail;
pub use authenticator::{Authenticator, RefreshTokensFn, RevocationWatcher};
pub use browser::{BrowserPolicy, OriginScope};
pub use config::WebConfig;
pub use cookie::{find_cookie, set_cookie};
pub use credentials::CredentialLastUse;
pub use error::WebConfigError;
pub use identity::{ClientIdentity, ClientName};
pub use login::{Login, LoginError};
pub use oidc::{FetchKeysFn, KeySource, OidcSignInConfig, OidcSignInResponse, UserInfoFailure};
pub use peer_secret::{OPTIONAL_RPC_SECRET_HEADER, PeerSecret, RPC_SECRET_FILE_HEADER, RPC_SECRET_HEADER};
pub use route::{Route, RouteAccess, RouteLookup, RouteOption};
pub use rules::WebRules;
pub use session::{
    OidcUser, Session, SessionCredential, SessionSource, SessionTable, generate_secret, hash_secret,
};
pub use setup_guard::SetupRestriction;
pub use tls::{PeerRoles, PeerStream, PeerTls, ServerTls, crypto_provider};
pub use user_table::{StoredUser, hash_password};
