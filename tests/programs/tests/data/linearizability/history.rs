//! The record of all calls in a run, which the linearizability search checks.

use std::ops::Range;

use super::table::{Change, Table};

#[derive(Default)]
pub(super) struct History {
    /// The calls of each client, in their order.
    pub(super) lanes: Vec<Vec<Call>>,
    pub(super) watches: Vec<Watch>,
    /// Number of the last beginning or end of a call.
    clock: u64,
}

impl History {
    pub(super) fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }
}

pub(super) struct Call {
    /// Machine, time, method and result, for a failure's message.
    pub(super) text: String,
    /// Tick before which the call has no effect. Zero for a read that may be stale.
    pub(super) began: u64,
    pub(super) outcome: Outcome,
    pub(super) role: Role,
    /// Applies the call to the reference model. Returns false if the client got another reply.
    pub(super) apply: Box<dyn Fn(&mut Table) -> bool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The call has succeeded at this tick.
    Done(u64),
    NotDone,
    /// The call has failed with an unknown effect, or has never returned.
    Unknown,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Read,
    Write,
    /// The call registers the watch with this number.
    Watch(usize),
}

pub(super) struct Watch {
    pub(super) lane: usize,
    pub(super) keys: Range<i64>,
    /// All that the stream has returned.
    pub(super) seen: Vec<Change>,
    /// Position in the lane of the last write after which the stream was emptied and had not ended.
    pub(super) complete_through: usize,
}
