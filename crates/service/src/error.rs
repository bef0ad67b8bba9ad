//! Why a service did not start, or did not stop cleanly.

/// Why a service did not start, or did not stop cleanly. Each text names the cause and the remedy.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServiceError {
    /// A setting is missing, malformed, or contradicts another one. The text begins with its source.
    #[error("{0}")]
    Settings(String),
    /// The operating system has refused an address or a thread.
    #[error("{0}")]
    System(String),
    /// The replica did not start, or has stopped by itself.
    #[error(transparent)]
    Replica(#[from] atomix::Error),
}

impl From<std::io::Error> for ServiceError {
    fn from(error: std::io::Error) -> Self {
        ServiceError::System(error.to_string())
    }
}

pub(crate) type Result<T = (), E = ServiceError> = std::result::Result<T, E>;

/// Creates a [`ServiceError::Settings`] with a formatted text.
macro_rules! invalid {
    ($($text:tt)+) => {
        $crate::ServiceError::Settings(format!($($text)+))
    };
}
pub(crate) use invalid;
