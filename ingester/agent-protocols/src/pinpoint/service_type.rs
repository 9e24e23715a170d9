//! Pinpoint's service types: the codes of the libraries and products that agents instrument.

use opentelemetry_proto::tonic::trace::v1::span::SpanKind;

/// The category of a service type, with the product's name in OpenTelemetry's conventions if it is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServiceCategory {
    Database(&'static str),
    /// A cache, search engine or object store. Its destination is not the name of a database.
    Store(&'static str),
    Broker(&'static str),
    /// A method that is a remote call only if its event names a callee span.
    Other,
}

impl ServiceCategory {
    pub(super) fn from_code(code: i32) -> Self {
        match code {
            // A JDBC driver has an odd code for queries, and an even code for methods such as
            // `prepareStatement`, which must not count as database requests.
            2050..=2599 | 2750..=2753 if code % 2 == 0 => Self::Other,
            2101 | 2103 => Self::Database("mysql"),
            2151 | 2153 => Self::Database("mariadb"),
            2161 => Self::Database("ibm.db2"),
            2201 | 2251 | 2253 => Self::Database("microsoft.sql_server"),
            2301 | 2303 => Self::Database("oracle.db"),
            2451 => Self::Database("ibm.informix"),
            2501 | 2503 => Self::Database("postgresql"),
            2600..=2603 => Self::Database("cassandra"),
            2650..=2652 => Self::Database("mongodb"),
            2700 | 2701 => Self::Database("couchdb"),
            2751 | 2753 => Self::Database("h2database"),
            2810 => Self::Store("aws.s3"),
            // Internal methods of the S3 client.
            2811 => Self::Other,
            8050 | 8051 => Self::Store("memcached"),
            8200..=8206 => Self::Store("redis"),
            8280 => Self::Store("etcd"),
            8300 => Self::Broker("rabbitmq"),
            8310 => Self::Broker("activemq"),
            8660..=8662 => Self::Broker("kafka"),
            8800..=8803 => Self::Store("hbase"),
            9202 | 9204 | 9206 => Self::Store("elasticsearch"),
            _ => match code {
                2000..=2999 => Self::Database("other_sql"),
                8000..=8299 => Self::Store("cache"),
                8300..=8799 => Self::Broker(""),
                _ => Self::Other,
            },
        }
    }

    /// Returns the kind of an event's span. A destination alone does not indicate a remote call, because the
    /// Node.js agent sets one on every event.
    pub(super) fn event_kind(self, has_callee: bool, has_destination: bool) -> SpanKind {
        match self {
            Self::Broker(_) if has_callee || has_destination => SpanKind::Producer,
            Self::Database(_) | Self::Store(_) if has_destination => SpanKind::Client,
            _ if has_callee => SpanKind::Client,
            _ => SpanKind::Internal,
        }
    }
}

/// Returns the name of a span whose method is unknown.
pub(super) fn fallback_name(code: i32) -> String {
    use ServiceCategory::{Broker, Database, Store};
    match ServiceCategory::from_code(code) {
        Database(system) | Store(system) | Broker(system) if !system.is_empty() => system.to_owned(),
        _ => format!("service type {code}"),
    }
}
