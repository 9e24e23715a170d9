//! The crate's error type.

use std::fmt::Display;

use tricord_model::codec::CodecError;
use tricord_model::protobuf::WireError;

/// The reason why reading a source stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The source cannot be read.
    #[error("{0}")]
    Io(String),
    /// The data is malformed or fails a checksum.
    #[error("corrupt data: {0}")]
    Corrupt(String),
    /// The data has an unknown format or exceeds a limit.
    #[error("{0}")]
    Unsupported(String),
    /// The source has several replicas of an HA cluster.
    #[error("{0}")]
    MixedReplicas(String),
    /// The receiver of the requests has stopped.
    #[error("the import was canceled")]
    Canceled,
}

impl Error {
    #[cold]
    pub(crate) fn corrupt(message: impl Display) -> Self {
        Self::Corrupt(message.to_string())
    }

    /// Prefixes the message with the location of the error, such as a file.
    pub(crate) fn at(self, location: impl Display) -> Self {
        match self {
            Self::Io(message) => Self::Io(format!("{location}: {message}")),
            Self::Corrupt(message) => Self::Corrupt(format!("{location}: {message}")),
            Self::Unsupported(message) => Self::Unsupported(format!("{location}: {message}")),
            Self::MixedReplicas(_) | Self::Canceled => self,
        }
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::Io(error.to_string())
    }
}

impl From<CodecError> for Error {
    fn from(error: CodecError) -> Self {
        Self::corrupt(error)
    }
}

impl From<WireError> for Error {
    fn from(error: WireError) -> Self {
        Self::corrupt(error)
    }
}

impl From<tricord_remote_read::Error> for Error {
    fn from(error: tricord_remote_read::Error) -> Self {
        use tricord_remote_read::Error as ReadError;
        match error {
            ReadError::Io(message) => Self::Io(message),
            ReadError::Corrupt(message) => Self::Corrupt(message),
            ReadError::Unsupported(message) => Self::Unsupported(message),
            ReadError::TooLarge => Self::Unsupported(format!("{error}; use a shorter --slice")),
            ReadError::Stopped => Self::Canceled,
        }
    }
}
