//! The start of a connection: TLS, authentication, the tenant and the initial settings.

use std::sync::Arc;

use pgwire::messages::response::{GssEncResponse, SslResponse};
use pgwire::messages::startup::{
    Authentication, BackendKeyData, NegotiateProtocolVersion, ParameterStatus, SecretKey, Startup,
};
use pgwire::messages::{PgWireFrontendMessage, SslNegotiationMetaMessage};
use tokio_rustls::TlsAcceptor;
use tricord_auth::{Authenticator, Login, LoginError, ServerTls};
use tricord_model::Tenant;

use crate::cancel::CancelKey;
use crate::error::{Error, Result, sqlstate};
use crate::settings::SessionSettings;
use crate::transport::Transport;

/// An authenticated client.
pub(crate) struct AuthenticatedClient {
    pub(crate) user: String,
    pub(crate) login: Login,
    pub(crate) tenant: Tenant,
}

/// Responds to requests for encryption, and returns the first other message.
pub(crate) async fn negotiate(
    mut transport: Transport,
    authenticator: &Authenticator,
) -> Result<(Transport, PgWireFrontendMessage)> {
    loop {
        let message = transport.read().await?;
        let PgWireFrontendMessage::SslNegotiation(request) = message else { return Ok((transport, message)) };
        let mut tls = None;
        if matches!(request, SslNegotiationMetaMessage::PostgresSsl(_)) {
            tls = authenticator.tls().filter(|_| !transport.is_encrypted());
            transport.send(if tls.is_some() { SslResponse::Accept } else { SslResponse::Refuse })?;
        } else {
            transport.send(GssEncResponse::Refuse)?;
        }
        transport.flush().await?;
        if let Some(tls) = tls {
            transport = transport.encrypt(tls_acceptor(&tls)).await?;
        }
    }
}

/// Returns the HTTP port's acceptor with PostgreSQL's ALPN protocol, which libpq requests since version 17.
fn tls_acceptor(tls: &ServerTls) -> TlsAcceptor {
    let mut config = (**tls.acceptor(false).config()).clone();
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    TlsAcceptor::from(Arc::new(config))
}

fn parameter<'a>(request: &'a Startup, name: &str) -> &'a str {
    request.parameters.get(name).map_or("", String::as_str)
}

/// Returns the tenant that a database name selects, or `None` for the names that clients use by default.
fn requested_tenant(database: &str, user: &str) -> Result<Option<Tenant>> {
    let name = match database.strip_prefix("tenant:") {
        Some(name) => name,
        None if ["", "postgres", user].contains(&database) => return Ok(None),
        None => database,
    };
    Tenant::new(name).map(Some).map_err(|error| {
        Error::fatal(sqlstate::INVALID_CATALOG_NAME, format!("the database name must be a tenant: {error}"))
    })
}

/// Requests a password if one is required, and checks that the client may read the tenant.
pub(crate) async fn authenticate(
    transport: &mut Transport,
    request: &Startup,
    authenticator: &Authenticator,
) -> Result<AuthenticatedClient> {
    if authenticator.has_tls() && !transport.is_encrypted() {
        let message = "this server requires TLS; connect with sslmode=verify-full";
        return Err(Error::fatal(sqlstate::INVALID_AUTHORIZATION_SPECIFICATION, message));
    }
    let extensions: Vec<String> =
        request.parameters.keys().filter(|name| name.starts_with("_pq_.")).cloned().collect();
    if request.protocol_number_minor > 0 || !extensions.is_empty() {
        transport.send(NegotiateProtocolVersion::new(Startup::PROTOCOL_VERSION_3_0, extensions))?;
    }
    let user = parameter(request, "user");
    let requested = requested_tenant(parameter(request, "database"), user)?;
    let mut login = Login::default();
    if authenticator.has_basic_auth() || authenticator.accepts_tokens() {
        transport.send(Authentication::CleartextPassword)?;
        transport.flush().await?;
        let PgWireFrontendMessage::PasswordMessageFamily(response) = transport.read().await? else {
            return Err(Error::fatal(sqlstate::PROTOCOL_VIOLATION, "expected a password"));
        };
        login = authenticator.login(user, &response.into_password()?.password);
    }
    let tenant = match authenticator.authorize_read(&login, requested.as_ref()).await {
        Err(LoginError::Forbidden(reason)) if requested.is_none() => {
            let message = format!("{reason} (PostgreSQL clients select a tenant with the database name)");
            return Err(LoginError::Forbidden(message).into());
        }
        result => result?,
    };
    Ok(AuthenticatedClient { user: user.to_owned(), login, tenant })
}

/// Applies the settings in the startup message and sends the messages that open a session.
pub(crate) fn finish(
    transport: &mut Transport,
    request: &Startup,
    client: &AuthenticatedClient,
    (process_id, secret): CancelKey,
) -> Result<SessionSettings> {
    let options = parameter(request, "options").split_whitespace().filter_map(|option| {
        option.strip_prefix("--").or_else(|| option.strip_prefix("-c")).unwrap_or(option).split_once('=')
    });
    let parameters = request.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let (settings, warning) = SessionSettings::new(options.chain(parameters))?;
    transport.allow_large_messages();
    transport.send(Authentication::Ok)?;
    for (name, value) in SessionSettings::reported() {
        transport.send(ParameterStatus::new(name.to_owned(), value.to_owned()))?;
    }
    transport.send(BackendKeyData::new(process_id, SecretKey::I32(secret)))?;
    if !parameter(request, "database").ends_with(client.tenant.as_str()) {
        transport.send_notice(&format!("connected to tenant {:?}", client.tenant.as_str()))?;
    }
    if let Some(warning) = warning {
        transport.send_warning(&warning)?;
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn database_name_selects_the_tenant() {
        for (database, expected) in [
            ("shop", Some("shop")),
            ("tenant:ann", Some("ann")),
            ("ann", None),
            ("postgres", None),
            ("", None),
        ] {
            let tenant = requested_tenant(database, "ann").unwrap();
            assert_eq!(tenant.as_ref().map(Tenant::as_str), expected, "{database}");
        }
        assert_eq!(requested_tenant("shop|pay", "ann").unwrap_err().code, sqlstate::INVALID_CATALOG_NAME);
    }
}
