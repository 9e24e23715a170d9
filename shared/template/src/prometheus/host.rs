//! The address functions `stripPort` and `stripDomain`.

use std::net::IpAddr;

use super::Function;
use crate::dialect::ParameterType;
use crate::text::to_str_lossy;

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new("stripPort", &[ParameterType::Text], |env, args| {
        let address = to_str_lossy(args.text(0));
        env.text_result(split_host_port(&address).map_or(&*address, |(host, _)| host))
    }),
    Function::new("stripDomain", &[ParameterType::Text], |env, args| {
        env.text_result(strip_domain(&to_str_lossy(args.text(0))))
    }),
];

/// Splits an address into host and port. Returns `None` if it has no port, or if colons or brackets make it
/// ambiguous.
fn split_host_port(address: &str) -> Option<(&str, &str)> {
    let (host_part, port) = address.rsplit_once(':')?;
    let host = match host_part.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']')?,
        None if host_part.contains(':') => return None,
        None => host_part,
    };
    (!host.contains(['[', ']']) && !port.contains(['[', ']'])).then_some((host, port))
}

fn strip_domain(address: &str) -> String {
    let (host, port) = split_host_port(address).unwrap_or((address, ""));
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
