//! The error type for transports and their connections.

use thiserror::Error;

/// An error from a transport or one of its connections.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TransportError {
    /// The transport couldn't connect to a server at the address.
    #[error("can't connect to {address}: {reason}")]
    Unreachable {
        /// The address that the transport tried to connect to.
        address: String,
        /// The cause, such as the operating system's error message.
        reason: String,
    },
    /// The transport couldn't listen at the address.
    #[error("can't listen at {address}: {reason}")]
    CannotListen {
        /// The address at which the transport tried to listen.
        address: String,
        /// The cause, such as the operating system's error message.
        reason: String,
    },
    /// A string isn't a valid address for this transport. The message says what to write instead.
    #[error("{0}")]
    BadAddress(String),
    /// The connection was lost.
    #[error("connection lost: {0}")]
    Lost(String),
    /// The other end sent an invalid frame, or a frame that exceeds the size limit. The connection can no
    /// longer be used.
    #[error("invalid message: {0}")]
    BadFrame(String),
}
