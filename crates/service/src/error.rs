//! The error type for a service that fails to start or to stop cleanly.

/// An error that prevented a service from starting or from stopping cleanly.
///
/// The messages describe the cause and suggest a fix.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServiceError {
    /// A setting is missing, is malformed, or conflicts with another setting. The message starts with the
    /// file or environment variable that the setting came from.
    #[error("{0}")]
    Settings(String),
    /// An operating system call failed, such as listening on an address or starting a thread.
    #[error("{0}")]
    System(String),
    /// The replica failed to start, or stopped on its own.
    #[error(transparent)]
    Replica(#[from] atomix::Error),
}

impl From<std::io::Error> for ServiceError {
    fn from(error: std::io::Error) -> Self {
        ServiceError::System(error.to_string())
    }
}

pub(crate) type Result<T = (), E = ServiceError> = std::result::Result<T, E>;

/// Creates a [`ServiceError::Settings`] from a format string.
macro_rules! invalid {
    ($($text:tt)+) => {
        $crate::ServiceError::Settings(format!($($text)+))
    };
}
pub(crate) use invalid;
