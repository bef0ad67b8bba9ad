//! The new modules have these names, and each is the same item as at the root.

/// A name that two glob imports give to different items is ambiguous, and does not compile.
macro_rules! same_as_at_root {
    ($module:ident: $($name:ident),*) => {
        #[expect(unused_imports, reason = "the imports are the check")]
        mod $module {
            mod both {
                pub use atomix::$module::*;
                pub use atomix::*;
            }
            $(use {atomix::$module::$name as _, atomix::$name as _, both::$name as _};)*
        }
    };
}

same_as_at_root! {
    admin: ClusterId, Counters, DirectoryProblem, Incarnation, Index, Limit, Member, MemberKind, ServerId, Status,
    StatusLink, Term, cluster_counters_over, cluster_status, cluster_status_over, new_token, newcomer_status_through,
    with_relays
}

same_as_at_root! {
    all: AccessToken, Address, BusError, CallError, ClientId, ClientState, ClusterId, Consumer, Counters, Credentials,
    Deferred, Deleted, Delivery, Denial, DifferentClusters, DirectoryProblem, DistributedPermissions, Elections,
    EncodingError, EndingSession, Fence, FenceError, FenceRefusal, FencedHandle, Fencing, FencingToken, GroupError,
    GroupMember, Handover, HasEffect, Host, Incarnation, Index, IntoAddresses, Joinable, Leadership, Limit, Listed,
    LocalReader, LocalState, LockError, LockGuard, Loss, Lost, MapChange, MapError, MapStream, MapView, Member,
    MemberChange, MemberKind, MemberStream, Members, MessageError, Messages, MissingRight, NotDone, OneAddress,
    Overflow, Permit, Producer, QueueChange, QueueError, QueueSettings, QueueStream, ReadGuard, Registry, ResourceError,
    ResourceSize, Resubscribing, Resumed, Revocation, Revoked, RevokedHolder, Right, ServerId, Session, SessionEnd,
    SessionId, SessionState, SetChange, SetStream, Sharing, Space, Status, StatusLink, Storage, StreamEnd, StreamItem,
    Taken, Task, Tasks, Term, Token, TransactionError, Transport, Ttl, ValueError, ValueWatch, Values, Version,
    Versioned, WatchEnd, Within, cluster_counters_over, cluster_status, cluster_status_over, new_token,
    newcomer_status_through, parse_addresses, queue, restore, shards, with_relays
}

same_as_at_root! {
    extension: LocalReader, LocalState, Space, Storage, Transport
}

same_as_at_root! {
    session: AccessToken, Address, ClientId, ClientState, Credentials, Denial, DifferentClusters, IntoAddresses,
    MissingRight, NotDone, OneAddress, Session, SessionEnd, SessionId, SessionState, parse_addresses
}
