//! `tricord cluster certificates`: creates a certificate authority (CA) and the files for mutual TLS.

use std::fs;
use std::io::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Args;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use tricord_cli::table;

const CA_VALIDITY_DAYS: i64 = 30 * 365;
const RPC_TLS_FILE: &str = "\
tls_server_config:
  cert_file: tls.crt
  key_file: tls.key
  client_ca_file: ca.crt
  client_auth_type: RequireAndVerifyClientCert
";

/// Creates or renews the certificates for mutual TLS between the hosts of a cluster
#[derive(Debug, Args)]
pub(crate) struct CertificatesArguments {
    /// Names or IP addresses of the hosts, as in --advertise but without the port
    #[arg(required = true, value_name = "HOST", value_parser = parse_host)]
    hosts: Vec<String>,
    /// Directory for the CA and one subdirectory per host. An existing CA is reused
    #[arg(long, value_name = "DIR")]
    into: PathBuf,
    /// Name to add to every certificate, such as that of the load balancer. Can be repeated
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    alias: Vec<String>,
    /// Number of days for which the certificates of the hosts are valid
    #[arg(long, default_value_t = 730, value_parser = clap::value_parser!(i64).range(1..=3650))]
    days: i64,
}

fn parse_host(text: &str) -> Result<String> {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    ensure!(
        text.parse::<IpAddr>().is_ok() || text.split('.').all(is_label),
        "expected a host name or IP address without a port"
    );
    Ok(text.to_owned())
}

/// Runs the command.
pub(crate) fn run(arguments: &CertificatesArguments) -> Result<()> {
    let CertificatesArguments { hosts, into, alias, days } = arguments;
    let (issuer, ca_pem) = load_or_create_ca(into)?;

    for host in hosts {
        let names: Vec<String> = [host].into_iter().chain(alias).cloned().collect();
        let mut params = certificate_params(host, names, *days)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];

        let key = KeyPair::generate()?;
        let directory = into.join(host);
        write_private(&directory, "tls.crt", &params.signed_by(&key, &issuer)?.pem())?;
        write_private(&directory, "tls.key", &key.serialize_pem())?;
        write_private(&directory, "ca.crt", &ca_pem)?;
        write_private(&directory, "rpc.yaml", RPC_TLS_FILE)?;
    }

    table::print(&format!(
        "The certificates are valid for {days} days. Copy {} to each host, and pass its rpc.yaml with --rpc-tls.\n\
         Keep {} secret. You need it only to add hosts and to renew certificates.\n",
        into.join("HOST").display(),
        into.join("ca.key").display(),
    ))
}

/// Returns the CA and its certificate in PEM format.
fn load_or_create_ca(directory: &Path) -> Result<(Issuer<'static, KeyPair>, String)> {
    if !directory.join("ca.crt").exists() && !directory.join("ca.key").exists() {
        let mut params = certificate_params("Tricord CA", Vec::new(), CA_VALIDITY_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];

        let key = KeyPair::generate()?;
        write_private(directory, "ca.key", &key.serialize_pem())?;
        write_private(directory, "ca.crt", &params.self_signed(&key)?.pem())?;
    }

    let read = |name: &str| {
        let path = directory.join(name);
        fs::read_to_string(&path).with_context(|| format!("cannot read the CA's {}", path.display()))
    };
    let certificate = read("ca.crt")?;
    let key = KeyPair::from_pem(&read("ca.key")?).context("ca.key is not an unencrypted PKCS #8 key")?;
    let issuer = Issuer::from_ca_cert_pem(&certificate, key).context("invalid ca.crt")?;
    Ok((issuer, certificate))
}

fn certificate_params(common_name: &str, names: Vec<String>, days: i64) -> Result<CertificateParams> {
    let midnight_after = |days: i64| {
        let date = Offset::UTC.to_datetime(Timestamp::now() + SignedDuration::from_hours(days * 24));
        rcgen::date_time_ymd(date.year().into(), date.month().unsigned_abs(), date.day().unsigned_abs())
    };

    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    // The clock of another host may be behind.
    params.not_before = midnight_after(-1);
    params.not_after = midnight_after(days + 1);
    Ok(params)
}

/// Atomically writes a file that only its owner can read.
fn write_private(directory: &Path, name: &str, text: &str) -> Result<()> {
    let path = directory.join(name);
    let write = || -> Result<()> {
        fs::create_dir_all(directory)?;
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(text.as_bytes())?;
        Ok(file.persist(&path)?.sync_all()?)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}
