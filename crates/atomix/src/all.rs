//! An index of the additional items that you can import directly from the crate root, such as `atomix::Ttl`.
//!
//! Each item is documented in the module that it belongs to, and both paths refer to the same item. For
//! example, `atomix::Status` is the same type as `atomix::admin::Status`. You never need to import from this
//! module.

#[cfg(feature = "tcp")]
#[doc(no_inline)]
pub use crate::admin::cluster_status;
#[doc(no_inline)]
pub use crate::admin::{
    ClusterId, Counters, DirectoryProblem, Incarnation, Index, Limit, Member, MemberKind, ServerId, Status,
    StatusLink, Term, cluster_counters_over, cluster_status_over, new_token, newcomer_status_through,
    with_relays,
};
#[cfg(all(unix, feature = "file"))]
#[doc(no_inline)]
pub use crate::backup::restore;
#[cfg(feature = "maps")]
#[doc(no_inline)]
pub use crate::collections::map::{MapChange, MapError, MapStream, MapView, SyncItem, SyncStream, WatchEnd};
#[cfg(feature = "queues")]
#[doc(no_inline)]
pub use crate::collections::queue::{self, QueueChange, QueueError, QueueSettings, QueueStream, Taken};
#[cfg(feature = "maps")]
#[doc(no_inline)]
pub use crate::collections::set::{SetChange, SetStream};
#[cfg(feature = "coordination")]
#[doc(no_inline)]
pub use crate::coordination::group::{
    GroupError, GroupMember, MemberChange, MemberStream, Members, Task, Tasks,
};
#[cfg(feature = "coordination")]
#[doc(no_inline)]
pub use crate::coordination::{
    Elections, Fence, FenceError, Leadership, LockError, LockGuard, Permit, Rate, RateLimitError, ReadGuard,
    Token, shards,
};
#[cfg(all(unix, feature = "server"))]
#[doc(no_inline)]
pub use crate::extension::{LocalReader, LocalState};
#[doc(no_inline)]
pub use crate::extension::{Space, Storage, Transport};
#[doc(no_inline)]
pub use crate::host::Host;
#[cfg(feature = "messaging")]
#[doc(no_inline)]
pub use crate::messaging::journal::{Position, Start, WhenFull};
#[cfg(feature = "messaging")]
#[doc(no_inline)]
pub use crate::messaging::{BusError, Consumer, Delivery, JournalError, MessageError, Messages, Producer};
#[doc(no_inline)]
pub use crate::permissions::{DistributedPermissions, Right};
#[doc(no_inline)]
pub use crate::resource::encoding::EncodingError;
#[doc(no_inline)]
pub use crate::resource::fencing::{FenceRefusal, FencedHandle, Fencing, FencingToken};
#[doc(no_inline)]
pub use crate::resource::grant::{Loss, Lost};
#[doc(no_inline)]
pub use crate::resource::management::{Deleted, Listed, ResourceSize, Resumed};
#[doc(no_inline)]
pub use crate::resource::revocation::{EndingSession, Handover, Revocation, Revoked, RevokedHolder};
#[doc(no_inline)]
pub use crate::resource::stream::StreamEnd;
#[doc(no_inline)]
pub use crate::resource::{
    CallError, HasEffect, Joinable, ParseError, Reason, Registry, ResourceError, Resubscribing, Sharing,
    StreamItem, Ttl, ValueWatch, Version, Versioned,
};
#[cfg(feature = "tcp")]
#[doc(no_inline)]
pub use crate::session::parse_addresses;
#[doc(no_inline)]
pub use crate::session::{
    AccessToken, Address, ClientId, ClientState, Credentials, Denial, DifferentClusters, IntoAddresses,
    MissingRight, NotDone, OneAddress, Session, SessionEnd, SessionId, SessionState,
};
#[doc(no_inline)]
pub use crate::transaction::{Deferred, TransactionError, Within};
#[cfg(feature = "variables")]
#[doc(no_inline)]
pub use crate::variables::{Overflow, ValueError, Values};
