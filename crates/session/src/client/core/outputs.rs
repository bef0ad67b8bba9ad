//! Queues the core's outputs in a compact form.
//!
//! Every command and query produces two outputs, and each of them is moved several times on its way to the
//! driver. An [`Output`] takes hundreds of bytes because one rare variant holds a server's whole status, and
//! that variant can't be boxed without breaking the public API.

use atomix_protocol::{Index, InstanceId, LinkId, Sequence};
use bytes::Bytes;

use super::Output;
use crate::client::outcome::{Outcome, SessionError};

/// An [`Output`] that is cheap to move. The frequent variants have the same meaning as in that type.
#[doc(hidden)]
#[derive(Debug)]
pub enum CompactOutput {
    Send(LinkId, Bytes),
    Completed(Sequence, Result<Outcome, SessionError>),
    Answered(u64, Result<Outcome, SessionError>),
    Event {
        instance: InstanceId,
        index: Index,
        body: Bytes,
    },
    /// Any output that has no variant of its own.
    Rare(Box<Output>),
}

impl From<Output> for CompactOutput {
    // Inlining lets the compiler skip building the large `Output`.
    #[inline(always)]
    fn from(output: Output) -> Self {
        match output {
            Output::Send(link, frame) => CompactOutput::Send(link, frame),
            Output::Completed(sequence, result) => CompactOutput::Completed(sequence, result),
            Output::Answered(query, result) => CompactOutput::Answered(query, result),
            Output::Event { instance, index, body } => CompactOutput::Event { instance, index, body },
            rare => CompactOutput::Rare(Box::new(rare)),
        }
    }
}

impl From<CompactOutput> for Output {
    fn from(output: CompactOutput) -> Self {
        match output {
            CompactOutput::Send(link, frame) => Output::Send(link, frame),
            CompactOutput::Completed(sequence, result) => Output::Completed(sequence, result),
            CompactOutput::Answered(query, result) => Output::Answered(query, result),
            CompactOutput::Event { instance, index, body } => Output::Event { instance, index, body },
            CompactOutput::Rare(rare) => *rare,
        }
    }
}

/// The outputs that the driver hasn't collected yet, in order.
#[derive(Debug, Default)]
pub(super) struct Outputs(Vec<CompactOutput>);

impl Outputs {
    #[inline(always)]
    pub(super) fn push(&mut self, output: Output) {
        self.0.push(output.into());
    }

    pub(super) fn extend(&mut self, outputs: impl IntoIterator<Item = Output>) {
        self.0.extend(outputs.into_iter().map(CompactOutput::from));
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn take(&mut self) -> Vec<CompactOutput> {
        std::mem::take(&mut self.0)
    }
}
