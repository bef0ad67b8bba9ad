//! Errors as etcd's clients know them. They compare the texts that begin with `etcdserver: `.

use atomix::{Denial, Error, NotDone, ResourceError};
use tonic::{Code, Status};

use crate::PATH;
use crate::store::MOST_KEYS;
use crate::store::op::Refusal;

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
    own(Code::Unauthenticated, "this cluster needs a client certificate: issue one with `atomix cert client`")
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
                    "a write may compare and change {MOST_KEYS} keys, so nothing was done: use smaller ranges"
                ),
            ),
            Refusal::LeaseFull => own(
                Code::ResourceExhausted,
                format!("a lease may have {MOST_KEYS} keys, so nothing was done: grant another lease"),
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
        Error::Resource(UnknownKind(_) | NotUnderstood { .. } | Refused(NotDone::UnknownKind)) => own(
            Code::Unavailable,
            "some servers lack etcd's key space: run a build with the feature `etcd` on all of them",
        ),
        Error::Resource(WrongKind { .. }) => {
            own(Code::FailedPrecondition, format!("another resource is at {PATH}: delete it"))
        }
        _ => timed_out(),
    }
}
