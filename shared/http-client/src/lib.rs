//! An HTTP client with Prometheus' client settings: authentication, TLS, proxies, redirects and headers.
//!
//! Add the settings to a configuration struct with [`with_http_client_fields!`], validate them into
//! [`HttpSettings`], and create an [`HttpClient`]. Validation reads no files. The client reads credentials
//! and certificates on first use and rereads them while it runs, so rotating them needs no reload.
//!
//! Errors are messages for the operator. They contain neither secrets nor request URLs.
//!
//! Scraping, probes, service discovery, Alertmanager queues, receivers and federation all use this client.

mod client;
mod config;
mod error;
pub mod link_local;
mod oauth2;
mod response;
mod secret;
mod settings;
mod tls;
mod trace;
mod transport;

pub use client::HttpClient;
pub use config::{AuthorizationConfig, BasicAuthConfig, HeaderConfig, HttpClientConfig};
pub use error::HttpError;
pub use oauth2::OAuth2Config;
pub use response::{error_message, read_body};
pub use secret::{InlineOrFile, Secret, SecretRef, redact_value};
pub use settings::HttpSettings;
pub use tls::{TlsConfig, TlsMaterial, TlsSettings};
pub use trace::{RequestTrace, TraceSummary};
