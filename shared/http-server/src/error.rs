//! Errors that occur while binding a port, serving connections or calling a peer.

/// The category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// A setting is invalid, so a restart with the same settings fails again.
    InvalidConfig,
    /// The operating system reported an error, or a request to a peer failed.
    Io,
}

/// A failure to listen, serve or call a peer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A listen address that is not `HOST:PORT` or does not resolve.
    #[error("{flag} {address}: {reason}; expected HOST:PORT, for example 127.0.0.1:7300")]
    InvalidAddress {
        /// The flag that specified the address.
        flag: &'static str,
        /// The address as given.
        address: String,
        /// The reason why the address is invalid.
        reason: String,
    },
    /// Another process is listening on the port.
    #[error(
        "cannot listen on {address}: the port is in use by another process; stop that process (possibly \
         another tricord) or choose another port with {flag} HOST:PORT"
    )]
    AddressInUse {
        /// The flag that specified the address.
        flag: &'static str,
        /// The address as given.
        address: String,
    },
    /// Binding failed for another reason.
    #[error("cannot listen on {address} ({flag}): {source}")]
    Listen {
        /// The flag that specified the address.
        flag: &'static str,
        /// The address as given.
        address: String,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// A listener failed while serving.
    #[error("serving failed: {0}")]
    Serve(#[from] std::io::Error),
    /// A CORS origin is invalid.
    #[error("{0}")]
    InvalidOrigin(String),
    /// A request to a peer failed.
    #[error("{0}")]
    Peer(String),
}

impl Error {
    /// Returns the category of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::InvalidAddress { .. } | Self::AddressInUse { .. } | Self::InvalidOrigin(_) => {
                ErrorKind::InvalidConfig
            }
            Self::Listen { .. } | Self::Serve(_) | Self::Peer(_) => ErrorKind::Io,
        }
    }
}
