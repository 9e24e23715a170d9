//! Submits a message to an SMTP server.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lettre::Message;
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{
    AsyncSmtpConnection, Certificate, CertificateStore, Identity, TlsParameters, TlsVersion,
};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{ClientId, MailParameter};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tricord_http_client::{InlineOrFile, TlsSettings, link_local};
use tricord_runtime::blocking;

use super::config::{EmailConfig, own_or_global};
use crate::endpoint::{API_TIMEOUT, SLOW_SERVER_TIMEOUT};
use crate::error::{DeliveryError, ReplyScrubber};
use crate::global::{ConfigScope, validate_timeout};

const IMPLICIT_TLS_PORT: u16 = 465;
/// The server has accepted the message before `QUIT`, so waiting for its reply is only a courtesy.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum TlsMode {
    Disabled,
    StartTls,
    Implicit,
}

/// The validated `tls_config` of an SMTP server.
#[derive(Clone)]
struct SmtpTls {
    settings: TlsSettings,
    server_name: String,
    insecure_skip_verify: bool,
    min_version: TlsVersion,
}

/// A client that opens one connection per message.
pub(super) struct SmtpClient {
    host: String,
    port: u16,
    hello: ClientId,
    tls_mode: TlsMode,
    tls: SmtpTls,
    /// The user name and password.
    login: Option<(String, InlineOrFile)>,
    timeout: Duration,
    denies_link_local: bool,
}

impl SmtpClient {
    pub(super) fn new(config: &EmailConfig, scope: &ConfigScope<'_>) -> Result<Self, String> {
        let global = scope.global;
        let smarthost = own_or_global(&config.smarthost, &global.smtp_smarthost);
        let smarthost = smarthost.ok_or("smarthost or global.smtp_smarthost is required")?;
        let (host, port) = parse_host_port(smarthost).ok_or("smarthost must have the form host:port")?;
        let hello = own_or_global(&config.hello, &global.smtp_hello).unwrap_or("localhost");
        if !hello.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("hello {hello:?} is not a host name"));
        }
        let is_implicit = config.force_implicit_tls.or(global.smtp_force_implicit_tls);
        let tls_mode = if is_implicit.unwrap_or(port == IMPLICIT_TLS_PORT) {
            TlsMode::Implicit
        } else if config.require_tls.or(global.smtp_require_tls).unwrap_or(true) {
            TlsMode::StartTls
        } else {
            TlsMode::Disabled
        };
        Ok(Self {
            host: host.to_owned(),
            port,
            hello: ClientId::Domain(hello.to_owned()),
            tls_mode,
            tls: SmtpTls::new(config, scope, host)?,
            login: validate_login(config, scope, tls_mode)?,
            timeout: validate_timeout(config.timeout, SLOW_SERVER_TIMEOUT)?,
            denies_link_local: global.denies_link_local,
        })
    }

    /// Makes one attempt to submit `message`. `scrubber` has the secrets in the message.
    pub(super) async fn send(
        &self,
        message: &Message,
        mut scrubber: ReplyScrubber,
    ) -> Result<(), DeliveryError> {
        let attempt = async {
            // Nothing has been submitted yet, so an early retry cannot repeat the message.
            let connecting = tokio::time::timeout(API_TIMEOUT, self.connect(&mut scrubber)).await;
            let mut connection = connecting.unwrap_or_else(|_| Err(DeliveryError::timeout(API_TIMEOUT)))?;
            let result = submit(&mut connection, message, &scrubber).await;
            Ok((connection, result))
        };
        let attempt = tokio::time::timeout(self.timeout, attempt).await;
        let (mut connection, result) =
            attempt.unwrap_or_else(|_| Err(DeliveryError::timeout(self.timeout)))?;
        let _ = tokio::time::timeout(QUIT_TIMEOUT, connection.abort()).await;
        result
    }

    /// Opens an authenticated connection, and adds the password to `scrubber`.
    async fn connect(&self, scrubber: &mut ReplyScrubber) -> Result<AsyncSmtpConnection, DeliveryError> {
        let mut parameters = None;
        if self.tls_mode != TlsMode::Disabled {
            let tls = self.tls.clone();
            parameters = Some(blocking(move || tls.load()).await.map_err(DeliveryError::transient)?);
        }
        let implicit = parameters.take_if(|_| self.tls_mode == TlsMode::Implicit);
        let connection = if self.denies_link_local {
            let addresses =
                link_local::resolve(&self.host, self.port).await.map_err(DeliveryError::transient)?;
            AsyncSmtpConnection::connect_tokio1(addresses.as_slice(), None, &self.hello, implicit, None).await
        } else {
            let address = (self.host.as_str(), self.port);
            AsyncSmtpConnection::connect_tokio1(address, None, &self.hello, implicit, None).await
        };
        let mut connection = connection.map_err(|error| classify("connection", &error, scrubber))?;
        if let Some(parameters) = parameters {
            if !connection.can_starttls() {
                return Err(DeliveryError::transient(
                    "the SMTP server does not offer STARTTLS; to send without TLS, set require_tls: false",
                ));
            }
            let result = connection.starttls(parameters, &self.hello).await;
            result.map_err(|error| classify("STARTTLS", &error, scrubber))?;
        }
        // Like Alertmanager, do not authenticate to a server that does not offer it.
        let can_authenticate = connection.server_info().get_auth_mechanism(DEFAULT_MECHANISMS).is_some();
        if let Some((user, password)) = self.login.as_ref().filter(|_| can_authenticate) {
            let password = password.load().await.map_err(DeliveryError::transient)?;
            scrubber.add(&password);
            scrubber.add(&STANDARD.encode(&password));
            scrubber.add(&STANDARD.encode(format!("\0{user}\0{password}")));
            let result = connection.auth(DEFAULT_MECHANISMS, &Credentials::new(user.clone(), password)).await;
            result.map_err(|error| classify("authentication", &error, scrubber))?;
        }
        Ok(connection)
    }
}

/// Runs the mail transaction. If only some recipients are permanently rejected, it succeeds with a warning,
/// because every retry would send the message to the others again.
async fn submit(
    connection: &mut AsyncSmtpConnection,
    message: &Message,
    scrubber: &ReplyScrubber,
) -> Result<(), DeliveryError> {
    let (envelope, content) = (message.envelope(), message.formatted());
    let is_ascii = content.is_ascii() && envelope.to().iter().all(|to| to.to_string().is_ascii());
    let parameters = Vec::from_iter((!is_ascii).then_some(MailParameter::SmtpUtfEight));
    let result = connection.command(Mail::new(envelope.from().cloned(), parameters)).await;
    result.map_err(|error| classify("MAIL FROM", &error, scrubber))?;
    let mut rejections = Vec::new();
    for recipient in envelope.to() {
        if let Err(error) = connection.command(Rcpt::new(recipient.clone(), Vec::new())).await {
            match classify(&format!("RCPT TO {recipient}"), &error, scrubber) {
                error if error.is_retryable => return Err(error),
                error => rejections.push(error),
            }
        }
    }
    if rejections.len() == envelope.to().len() {
        return Err(rejections.swap_remove(0));
    }
    connection.command(Data).await.map_err(|error| classify("DATA", &error, scrubber))?;
    connection.message(&content).await.map_err(|error| classify("DATA", &error, scrubber))?;
    if let Some(error) = rejections.first() {
        tracing::warn!(rejected = rejections.len(), %error, "email was not sent to all of its recipients");
    }
    Ok(())
}

/// Converts the error of `step`. Only a 5xx reply is permanent.
fn classify(step: &str, error: &SmtpError, scrubber: &ReplyScrubber) -> DeliveryError {
    let message = format!("SMTP {step} failed: {}", scrubber.scrub(&error.to_string()));
    DeliveryError { message, is_retryable: !error.is_permanent(), retry_after: None }
}

fn parse_host_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let is_valid = !host.is_empty() && !host.contains(['/', '@', '{', ' ']);
    is_valid.then_some((host, port.parse().ok()?))
}

/// Returns the user name and password, if a user name is set.
fn validate_login(
    config: &EmailConfig,
    scope: &ConfigScope<'_>,
    tls_mode: TlsMode,
) -> Result<Option<(String, InlineOrFile)>, String> {
    let global = scope.global;
    let Some(user) = own_or_global(&config.auth_username, &global.smtp_auth_username) else {
        return Ok(None);
    };
    if own_or_global(&config.auth_identity, &global.smtp_auth_identity)
        .is_some_and(|identity| identity != user)
    {
        return Err("an auth_identity that differs from auth_username is not supported; remove it".to_owned());
    }

    let own_password = scope.secret("auth_password", &config.auth_password, &config.auth_password_file)?;
    let own_secret = scope.secret("auth_secret", &config.auth_secret, &config.auth_secret_file)?;
    let global_password = scope.secret(
        "global.smtp_auth_password",
        &global.smtp_auth_password,
        &global.smtp_auth_password_file,
    )?;
    let global_secret =
        scope.secret("global.smtp_auth_secret", &global.smtp_auth_secret, &global.smtp_auth_secret_file)?;

    // The secret of CRAM-MD5 is the account's password. CRAM-MD5 never sends it, so it requires TLS here.
    let uses_secret = own_password.is_none() && (own_secret.is_some() || global_password.is_none());
    let password = own_password.or(own_secret).or(global_password).or(global_secret);
    let password = password.ok_or("auth_username requires auth_password or auth_password_file")?;
    if uses_secret && tls_mode == TlsMode::Disabled {
        return Err(
            "auth_secret requires TLS, because CRAM-MD5 is not supported; set require_tls: true, or use \
            auth_password"
                .to_owned(),
        );
    }
    Ok(Some((user.to_owned(), password)))
}

impl SmtpTls {
    fn new(config: &EmailConfig, scope: &ConfigScope<'_>, host: &str) -> Result<Self, String> {
        let config = config.tls_config.as_ref().or(scope.global.smtp_tls_config.as_ref());
        let config = config.cloned().unwrap_or_default();
        if config.max_version.as_deref() == Some("TLS12") {
            return Err("tls_config: max_version is not supported for email; remove it".to_owned());
        }
        let requires_tls13 = config.min_version.as_deref() == Some("TLS13");
        Ok(Self {
            server_name: config
                .server_name
                .as_deref()
                .filter(|name| !name.is_empty())
                .unwrap_or(host)
                .to_owned(),
            insecure_skip_verify: config.insecure_skip_verify,
            min_version: if requires_tls13 { TlsVersion::Tlsv13 } else { TlsVersion::Tlsv12 },
            settings: config.into_settings(scope.dir)?,
        })
    }

    /// Reads the certificates, using blocking I/O.
    fn load(self) -> Result<TlsParameters, String> {
        let material = self.settings.read()?;
        let mut builder = TlsParameters::builder(self.server_name)
            .set_min_tls_version(self.min_version)
            .dangerous_accept_invalid_certs(self.insecure_skip_verify)
            .dangerous_accept_invalid_hostnames(self.insecure_skip_verify);
        if material.ca.is_some() || self.insecure_skip_verify {
            builder = builder.certificate_store(CertificateStore::None);
        }
        if let Some(ca) = &material.ca {
            let ca =
                Certificate::from_pem(ca.as_bytes()).map_err(|error| format!("tls_config: ca: {error}"))?;
            builder = builder.add_root_certificate(ca);
        }
        if let Some(pem) = &material.identity {
            // With rustls, lettre uses its first argument as one DER certificate, without decoding it.
            let chain: Vec<_> =
                CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok).collect();
            let [certificate] = chain.as_slice() else {
                return Err("tls_config: cert must contain exactly one certificate for email".to_owned());
            };
            let identity = Identity::from_pem(certificate, pem.as_bytes());
            builder = builder.identify_with(identity.map_err(|_| "tls_config: key: no private key found")?);
        }
        builder.build().map_err(|error| format!("tls_config: {error}"))
    }
}
