//! The errors of tool calls and transports.

use axum::http::StatusCode;
use tricord_api::client::ClientError;
use tricord_api::parameters::InvalidParameter;

/// A failure of a tool call, or of the connection to the MCP client.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An argument of the tool call is missing or invalid.
    #[error("{0}")]
    InvalidArgument(String),
    /// The HTTP API responded with an error.
    #[error("{message}")]
    Api {
        /// The status of the response.
        status: StatusCode,
        /// The server's error message.
        message: String,
    },
    /// The response of the HTTP API is too large to buffer.
    #[error("the API response exceeds the limit of {0} MiB; shorten the time range, filter or aggregate")]
    ResponseTooLarge(usize),
    /// A connection failed or timed out, or a response was malformed.
    #[error("{0}")]
    Transport(String),
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::InvalidSegment(_) => Self::InvalidArgument(error.to_string()),
            _ => Self::Transport(error.to_string()),
        }
    }
}

impl From<InvalidParameter> for Error {
    fn from(error: InvalidParameter) -> Self {
        Self::InvalidArgument(error.to_string())
    }
}

impl Error {
    /// Returns whether the caller must change the arguments, instead of retrying or fixing the credentials.
    pub(crate) fn is_caused_by_arguments(&self) -> bool {
        match self {
            Self::InvalidArgument(_) | Self::ResponseTooLarge(_) => true,
            Self::Api { status, .. } => matches!(status.as_u16(), 400 | 404 | 422),
            Self::Transport(_) => false,
        }
    }
}
