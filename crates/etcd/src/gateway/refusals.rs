//! Builds the gRPC errors that the gateway returns.
//!
//! etcd clients match on the text of messages that start with `etcdserver: `, so those messages must be
//! exactly the same as etcd's.

use atomix::guests::PoolError;
use atomix::{Denial, Error, NotDone, ResourceError};
use tonic::{Code, Status};

use crate::PATH;
use crate::store::MANY_KEYS;
use crate::store::op::Refusal;

/// Returns an error that etcd also has. `text` must match etcd's message.
pub(super) fn known(code: Code, text: &str) -> Status {
    Status::new(code, format!("etcdserver: {text}"))
}

/// Returns an error that is specific to Atomix.
pub(super) fn own(code: Code, text: impl std::fmt::Display) -> Status {
    Status::new(code, format!("atomix: {text}"))
}

/// Returns the error for a read that got no response, or a write whose outcome is unknown.
pub(super) fn timed_out() -> Status {
    known(Code::Unavailable, "request timed out")
}

pub(super) fn no_leader() -> Status {
    known(Code::Unavailable, "no leader")
}

pub(super) fn stopped() -> Status {
    known(Code::Unavailable, "server stopped")
}

pub(super) fn too_large() -> Status {
    known(Code::InvalidArgument, "request is too large")
}

pub(super) fn too_many_requests() -> Status {
    known(Code::ResourceExhausted, "too many requests")
}

pub(super) fn no_certificate() -> Status {
    own(
        Code::Unauthenticated,
        "this cluster requires a client certificate or a login: create a certificate with `atomix cert \
         client`, or a password with `atomix permit token add`",
    )
}

/// Returns the error that makes etcd clients log in again.
pub(super) fn invalid_token() -> Status {
    known(Code::Unauthenticated, "invalid auth token")
}

fn servers_lack_the_store() -> Status {
    own(
        Code::Unavailable,
        "some servers don't support the etcd key space: run a build with the `etcd` feature on every \
         server, and run `atomix upgrade finish` if an upgrade is on hold",
    )
}

/// Wraps a `Status` so that it can be converted from a `PoolError`, as `Pool` and `OnDemand` require.
pub(super) struct OfPool(pub(super) Status);

impl From<PoolError> for OfPool {
    fn from(error: PoolError) -> Self {
        OfPool(if error == PoolError::Connecting { timed_out() } else { too_many_requests() })
    }
}

pub(super) fn is_denial(status: &Status) -> bool {
    matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated)
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Status {
        match refusal {
            Refusal::NoKey => known(Code::InvalidArgument, "key is not provided"),
            Refusal::KeyNotFound => known(Code::InvalidArgument, "key not found"),
            Refusal::TooManySteps => known(Code::InvalidArgument, "too many operations in txn request"),
            Refusal::DuplicateKey => known(Code::InvalidArgument, "duplicate key given in txn request"),
            Refusal::Compacted => known(Code::OutOfRange, "mvcc: required revision has been compacted"),
            Refusal::FutureRevision => {
                known(Code::OutOfRange, "mvcc: required revision is a future revision")
            }
            Refusal::NoSpace => known(Code::ResourceExhausted, "mvcc: database space exceeded"),
            Refusal::LeaseNotFound => known(Code::NotFound, "requested lease not found"),
            Refusal::LeaseExists => known(Code::FailedPrecondition, "lease already exists"),
            Refusal::LeaseTooLong => known(Code::OutOfRange, "too large lease TTL"),
            Refusal::TooManyKeys => own(
                Code::ResourceExhausted,
                format!(
                    "the write would compare or change too many keys (the limit is {MANY_KEYS}), so \
                     nothing was done: use smaller ranges"
                ),
            ),
            Refusal::LeaseFull => own(
                Code::ResourceExhausted,
                format!(
                    "the lease would exceed the limit of {MANY_KEYS} keys, so nothing was done: use \
                     another lease for the additional keys"
                ),
            ),
            Refusal::Importing => own(
                Code::Unavailable,
                "the keys are unavailable because an import has not finished: wait for `atomix etcd \
                 import` to complete, or rerun the command if it was interrupted",
            ),
            Refusal::Malformed | Refusal::NotEmpty | Refusal::ImportReplaced => own(
                Code::Internal,
                format!("the etcd key space unexpectedly rejected a command: {refusal:?}"),
            ),
        }
    }
}

/// Converts an error from an Atomix client into the error for an etcd client.
pub(super) fn of_client(error: Error) -> Status {
    use ResourceError::{NotDone as Refused, NotUnderstood, UnknownKind, WrongKind};
    match error {
        Error::Denied(Denial::Anonymous) => no_certificate(),
        Error::Denied(Denial::UnknownToken) => invalid_token(),
        Error::Denied(Denial::Limit(_)) => too_many_requests(),
        Error::Denied(_) | Error::Resource(Refused(NotDone::Forbidden)) => {
            known(Code::PermissionDenied, "permission denied")
        }
        Error::Resource(Refused(NotDone::Busy | NotDone::TooManyBytes | NotDone::TooFast)) => {
            too_many_requests()
        }
        Error::Resource(Refused(NotDone::Full | NotDone::OverQuota)) => Refusal::NoSpace.into(),
        Error::Resource(Refused(NotDone::TooLarge)) => own(
            Code::InvalidArgument,
            "the request is larger than the leader accepts: upgrade every server to Atomix 0.3.0 or later",
        ),
        Error::Resource(UnknownKind(_) | NotUnderstood { .. } | Refused(NotDone::UnknownKind)) => {
            servers_lack_the_store()
        }
        Error::Resource(WrongKind { .. }) => own(
            Code::FailedPrecondition,
            format!(
                "the etcd gateway stores its keys at {PATH}, but another resource already exists there. If \
                 an application still needs that resource, copy it to another path with `atomix export` \
                 and `atomix import --to`. Then delete the original to free the path"
            ),
        ),
        _ => timed_out(),
    }
}
