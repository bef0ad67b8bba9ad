//! The types with which openraft is built.

use std::fmt;

use openraft::vote::RaftLeaderId;
use openraft::{Entry, EntryPayload, OptionalSend, RaftTypeConfig, impls};

/// The default types of openraft, but with the cheaper responder, which `declare_raft_types!` cannot set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

impl RaftTypeConfig for Types {
    type AsyncRuntime = impls::TokioRuntime;
    type Batch<T: OptionalSend + 'static> = impls::InlineBatch<T>;
    type D = Empty;
    type Entry = Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type ErrorSource = impls::BoxedErrorSource;
    type LeaderId = impls::leader_id_adv::LeaderId<u64, u64>;
    type Node = ();
    type NodeId = u64;
    type Payload = EntryPayload<Empty, u64, ()>;
    type R = ();
    type Responder<T: OptionalSend + 'static> = impls::OneshotResponder<Self, T>;
    type Term = u64;
    type Vote = impls::Vote<Self::LeaderId>;
}

/// Payload of every write.
#[derive(Clone, Debug)]
pub(crate) struct Empty;

impl fmt::Display for Empty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("empty")
    }
}
