//! Conversions to [`Error`] from error types that handles don't return directly, so that `?` works on those
//! too.

use atomix_protocol::change::{ChangeRefused, TransferRefused};
use atomix_resource::encoding::EncodingError;
use atomix_resource::fencing::FenceRefusal;
use atomix_resource::grant::{Denied, Refusal};
use atomix_resource::permissions::PermissionRefusal;
use atomix_resource::{BadConfiguration, ResourceError, TransactionError};
use atomix_session::{NotDone, SessionEnd, SessionError};
use atomix_storage::StorageError;
use atomix_transport::TransportError;

use crate::{Denial, Error};

/// Implements `From` for error types that have no matching variant in [`Error`]. The conversion preserves the
/// error and its `Effect`, which says whether the failed call changed anything.
macro_rules! by_effect {
    ($($error:ty),* $(,)?) => {$(
        impl From<$error> for Error {
            fn from(error: $error) -> Self {
                Error::with_effect_of(&error)
            }
        }
    )*};
}

by_effect!(BadConfiguration, ChangeRefused, EncodingError, PermissionRefusal, Refusal, TransferRefused);
#[cfg(feature = "maps")]
by_effect!(atomix_collections::MapRefusal, atomix_collections::Unreadable);
#[cfg(feature = "cron")]
by_effect!(atomix_collections::queue::ScheduleError);
#[cfg(feature = "coordination")]
by_effect!(atomix_coordination::group::JoinRefusal, atomix_coordination::group::TaskRefusal);
#[cfg(feature = "coordination")]
by_effect!(atomix_coordination::shards::ShardsRefusal);
#[cfg(feature = "variables")]
by_effect!(atomix_variables::Overflow);

#[cfg(feature = "queues")]
impl From<atomix_collections::queue::op::Full> for Error {
    fn from(_: atomix_collections::queue::op::Full) -> Self {
        crate::QueueError::Full.into()
    }
}

#[cfg(feature = "queues")]
impl From<atomix_collections::queue::op::Rejected> for Error {
    fn from(rejected: atomix_collections::queue::op::Rejected) -> Self {
        match rejected {
            atomix_collections::queue::op::Rejected::Full => crate::QueueError::Full.into(),
            other => Error::with_effect_of(&other),
        }
    }
}

impl From<TransactionError> for Error {
    fn from(error: TransactionError) -> Self {
        match error {
            TransactionError::Resource(error) => Error::Resource(error),
            other => Error::Transaction(other),
        }
    }
}

impl From<Denial> for Error {
    fn from(denial: Denial) -> Self {
        Error::Denied(denial)
    }
}

impl From<Denied> for Error {
    fn from(denied: Denied) -> Self {
        match denied {
            Denied::Refused(refusal) => refusal.into(),
            Denied::Resource(error) => Error::Resource(error),
        }
    }
}

impl From<FenceRefusal> for Error {
    fn from(refusal: FenceRefusal) -> Self {
        Error::Resource(ResourceError::Fenced(refusal))
    }
}

impl From<NotDone> for Error {
    fn from(reason: NotDone) -> Self {
        Error::Resource(ResourceError::NotDone(reason))
    }
}

impl From<crate::ParseError> for Error {
    fn from(error: crate::ParseError) -> Self {
        Error::Settings(error.to_string())
    }
}

impl From<SessionError> for Error {
    fn from(error: SessionError) -> Self {
        Error::Resource(error.into())
    }
}

impl From<SessionEnd> for Error {
    fn from(_: SessionEnd) -> Self {
        Error::SessionEnded
    }
}

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        Error::Storage(error.to_string())
    }
}

impl From<TransportError> for Error {
    fn from(error: TransportError) -> Self {
        match error {
            TransportError::Unreachable { address, reason } => {
                Error::Unreachable { tried: vec![address], reason }
            }
            TransportError::CannotListen { address, reason } => Error::CannotListen { address, reason },
            TransportError::BadAddress(reason) => Error::Settings(reason),
            // The effect is unknown, because a frame may have been delivered before the connection broke.
            broken => Error::Resource(ResourceError::Unknown(broken.to_string().into())),
        }
    }
}

#[cfg(feature = "tls")]
impl From<atomix_transport_tls::TlsError> for Error {
    fn from(error: atomix_transport_tls::TlsError) -> Self {
        Error::Settings(error.to_string())
    }
}
