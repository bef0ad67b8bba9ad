//! The errors of a transport.

use thiserror::Error;

/// Why a transport failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TransportError {
    /// No server answers at that address.
    #[error("can't connect to {address}: {reason}")]
    Unreachable {
        /// The address.
        address: String,
        /// The error of the operating system.
        reason: String,
    },
    /// The transport can't listen at the address.
    #[error("can't listen at {address}: {reason}")]
    CannotListen {
        /// The address.
        address: String,
        /// The error of the operating system.
        reason: String,
    },
    /// The text is not an address of this transport. The message contains what to write instead.
    #[error("{0}")]
    BadAddress(String),
    /// The connection broke.
    #[error("connection lost: {0}")]
    Lost(String),
    /// The other end sent bytes that are not a frame, or a frame above the limit. The connection can't be
    /// used any more.
    #[error("bad frame: {0}")]
    BadFrame(String),
}
