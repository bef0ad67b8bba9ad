//! The commands and queries that simulated users send, and how they are encoded.

use std::collections::BTreeMap;

use atomix_coordination::legacy::lock::op::{Acquire, Cancel, Release, Wait};
use atomix_protocol::envelope::{
    DeleteResource, Envelope, OpenReply, OpenResource, Operation as Header, OperationStatus, Sharing,
};
use atomix_protocol::{Index, InstanceId, ResourceId, Sequence, codec};
use atomix_resource::Operation;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::sim::checks::Invariant;
use crate::sim::run::random::Random;
use crate::sim::workload::kinds::Kinds;

/// Path of a resource that the users of all clients share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SharedResource {
    Map,
    Lock(u64),
}

impl SharedResource {
    pub(crate) fn path(self) -> String {
        match self {
            SharedResource::Map => "/sim/map".into(),
            SharedResource::Lock(number) => format!("/sim/lock/{number}"),
        }
    }

    fn at(path: &str) -> Option<SharedResource> {
        if path == SharedResource::Map.path() {
            return Some(SharedResource::Map);
        }
        path.strip_prefix("/sim/lock/")?.parse().ok().map(SharedResource::Lock)
    }

    /// The command that opens the resource.
    pub(crate) fn open(self, kinds: Kinds) -> Command {
        let kind = if self == SharedResource::Map { kinds.map() } else { kinds.lock() }.into();
        let path = self.path();
        let configuration = Bytes::new();
        let open = Envelope::Open(OpenResource { path, kind, configuration, sharing: Sharing::Shared });
        Command { purpose: Purpose::Open(self), to: None, body: open.encode() }
    }

    /// The command that deletes the resource. `force` does so even if the resource is in use.
    pub(crate) fn delete(self, force: bool) -> Command {
        let delete = Envelope::Delete(DeleteResource { path: self.path(), force });
        Command { purpose: Purpose::Other, to: None, body: delete.encode() }
    }

    /// The invariant that a wrong reply or answer breaks; `otherwise` unless the resource is a lock.
    pub(crate) fn invariant(self, otherwise: Invariant) -> Invariant {
        if let SharedResource::Lock(_) = self { Invariant::ResourceGuarantees } else { otherwise }
    }
}

/// An operation of a resource: its number, and its encoded arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    number: u16,
    arguments: Bytes,
}

impl Call {
    pub(crate) fn new<O: Operation>(operation: &O) -> Call {
        Call::numbered(O::NUMBER, operation)
    }

    pub(crate) fn numbered(number: u16, arguments: &impl Serialize) -> Call {
        Call { number, arguments: codec::to_bytes(arguments) }
    }

    /// A call whose arguments neither a map nor a lock can decode.
    pub(crate) fn undecodable(random: &mut Random) -> Call {
        Call { number: 1, arguments: [0x7F].into_iter().chain(random.next().to_le_bytes()).collect() }
    }

    pub(crate) fn encode(&self, instance: InstanceId) -> Bytes {
        Envelope::Operation(Header { instance, number: self.number }, self.arguments.clone()).encode()
    }
}

/// A resource that a client has open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Handle {
    pub(crate) place: SharedResource,
    pub(crate) instance: InstanceId,
    pub(crate) resource: ResourceId,
}

/// A command of a session.
#[derive(Clone, Debug)]
pub(crate) struct Command {
    pub(crate) purpose: Purpose,
    /// The called resource. `None` for commands of workloads, and for those that open or delete resources.
    pub(crate) to: Option<Handle>,
    pub(crate) body: Bytes,
}

/// Decides which user gets the outcome of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Open(SharedResource),
    Lock(LockCommand),
    Watch,
    /// A workload opens a shared resource.
    WorkloadOpen(SharedResource),
    /// A workload calls the operation with this number of a shared lock.
    WorkloadLock(u16),
    /// Only the checks read the outcome.
    Other,
}

impl Purpose {
    /// Classifies a command that a real handle has submitted.
    pub(crate) fn of_workload(body: &Bytes, instances: &BTreeMap<InstanceId, SharedResource>) -> Purpose {
        let is_lock = |instance| matches!(instances.get(&instance), Some(SharedResource::Lock(_)));
        // Today's lock has its commands among these numbers too.
        let contends = |number| matches!(number, Acquire::NUMBER | Release::NUMBER | Cancel::NUMBER);
        match Envelope::decode(body) {
            Ok(Envelope::Open(open)) => {
                SharedResource::at(&open.path).map_or(Purpose::Other, Purpose::WorkloadOpen)
            }
            Ok(Envelope::Operation(call, _)) if is_lock(call.instance) && contends(call.number) => {
                Purpose::WorkloadLock(call.number)
            }
            _ => Purpose::Other,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockCommand {
    Acquire(Wait),
    /// The request, and the token that it has got.
    Release(Sequence, Index),
    Cancel(Sequence),
}

/// Decodes a reply. Returns `None` if the operation was refused.
pub(crate) fn read_reply<O: Operation>(body: &Bytes) -> Option<O::Reply> {
    read_reply_as(body)
}

pub(crate) fn read_reply_as<T: DeserializeOwned>(body: &Bytes) -> Option<T> {
    let (status, reply) = codec::from_bytes::<(OperationStatus, T)>(body).ok()?;
    (status == OperationStatus::Ok).then_some(reply)
}

/// Whether a reply consists of this status.
pub(crate) fn is_refusal(body: &Bytes, status: OperationStatus) -> bool {
    codec::from_bytes::<OperationStatus>(body) == Ok(status)
}

/// Decodes the reply to an opening. A further byte follows it if the resource is unwritten.
pub(crate) fn read_opened(body: &Bytes) -> Option<(InstanceId, ResourceId)> {
    let OpenReply::Opened { instance, resource } = codec::take_from_bytes(body).ok()?.0 else { return None };
    Some((instance, resource))
}
