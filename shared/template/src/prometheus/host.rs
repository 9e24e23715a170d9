//! The address functions `stripPort` and `stripDomain`.

use std::net::IpAddr;

use super::Function;
use crate::dialect::Kind;
use crate::text::characters;

pub(super) static TABLE: &[Function] = &[
    Function::new("stripPort", &[Kind::Text], |env, args| {
        let address = characters(args.text(0));
        env.text(split(&address).map_or(&*address, |(host, _)| host))
    }),
    Function::new("stripDomain", &[Kind::Text], |env, args| {
        env.text(without_domain(&characters(args.text(0))))
    }),
];

/// Splits an address into host and port. Returns `None` if it has no port, or if colons or brackets make it
/// ambiguous.
fn split(address: &str) -> Option<(&str, &str)> {
    let (before, port) = address.rsplit_once(':')?;
    let host = match before.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']')?,
        None if before.contains(':') => return None,
        None => before,
    };
    (!host.contains(['[', ']']) && !port.contains(['[', ']'])).then_some((host, port))
}

fn without_domain(address: &str) -> String {
    let (host, port) = split(address).unwrap_or((address, ""));
    if host.parse::<IpAddr>().is_ok() {
        return address.to_owned();
    }
    let name = host.split('.').next().unwrap_or_default();
    match port {
        "" => name.to_owned(),
        _ if name.contains(':') => format!("[{name}]:{port}"),
        _ => format!("{name}:{port}"),
    }
}
