//! Errors as etcd's clients know them. They compare the texts that begin with `etcdserver: `.

use atomix::guests::PoolError;
use atomix::{Denial, Error, NotDone, ResourceError};
use tonic::{Code, Status};

use crate::PATH;
use crate::store::op::Refusal;
use crate::store::{MANY_KEYS, MAX_KEYS};

/// Returns one of etcd's own errors.
pub(super) fn known(code: Code, text: &str) -> Status {
    Status::new(code, format!("etcdserver: {text}"))
}

/// Returns an error that etcd does not have.
pub(super) fn own(code: Code, text: impl std::fmt::Display) -> Status {
    Status::new(code, format!("atomix: {text}"))
}

/// The error of a read without an answer, and of a write with an unknown outcome.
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
        "this cluster needs a client certificate or a login: use `atomix cert client`, or `atomix permit token add`",
    )
}

/// After this error, clients log in again.
pub(super) fn invalid_token() -> Status {
    known(Code::Unauthenticated, "invalid auth token")
}

pub(super) fn servers_lack_the_store() -> Status {
    own(
        Code::Unavailable,
        "some servers lack etcd's key space: run a build with the feature `etcd` on all of them",
    )
}

pub(super) fn too_many_keys_for_earlier_servers() -> Status {
    let limit = format!("until an upgrade is final, a write or a lease may have {MAX_KEYS} keys");
    own(Code::ResourceExhausted, format!("{limit}, so nothing was done: use fewer, or finish the upgrade"))
}

/// An error that the pool of callers can report too.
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
                    "a write may compare and change {MANY_KEYS} keys, so nothing was done: use smaller ranges"
                ),
            ),
            Refusal::LeaseFull => own(
                Code::ResourceExhausted,
                format!("a lease may have {MANY_KEYS} keys, so nothing was done: grant another lease"),
            ),
            Refusal::Importing => own(
                Code::Unavailable,
                "an import has not finished: wait for `atomix etcd import`, or run it again",
            ),
            Refusal::Malformed | Refusal::NotEmpty | Refusal::ImportReplaced => {
                own(Code::Internal, format!("the store has refused a command: {refusal:?}"))
            }
        }
    }
}

/// Translates an error of a client of the cluster.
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
            "the leader refuses a request of this size: give all servers `--max-command-bytes 1664KiB`",
        ),
        Error::Resource(UnknownKind(_) | NotUnderstood { .. } | Refused(NotDone::UnknownKind)) => {
            servers_lack_the_store()
        }
        Error::Resource(WrongKind { .. }) => own(
            Code::FailedPrecondition,
            format!(
                "another resource is at {PATH}: if an application uses it, move it first with `atomix export` and `atomix import --to`, and only then delete it"
            ),
        ),
        _ => timed_out(),
    }
}
