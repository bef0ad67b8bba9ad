//! Tests the rules in Figure 3.1 of the Raft dissertation and in `docs/internals/protocol/`, one at a time.
//!
//! The safety properties of Figure 3.2 are covered by the scenarios and random histories, which check them
//! after every step.
//!
//! Tests that use a [`Machine`] run one real server and play the other servers themselves.

mod append_entries;
mod clients;
mod compaction;
mod contradiction;
mod durability;
mod elections;
mod memory;
mod odd_messages;
mod replay;
mod request_vote;
mod servers;

use std::time::Duration;

use atomix_protocol::peer::*;
use atomix_protocol::*;
use atomix_raft::{ChunkOutcome, Config, Input, Output, Raft, Recovered, Refused, Role};
use bytes::Bytes;

use crate::support::Machine;
use crate::support::words::*;

/// Proposes a command, which is sent at once.
fn propose(machine: &mut Machine) -> Result<EntryId, Refused> {
    let proposed = machine.propose_quietly(b"command");
    machine.drain();
    proposed
}

fn append_outcomes(messages: &[PeerMessage]) -> Vec<AppendOutcome> {
    let replies = messages.iter().filter_map(|message| match message {
        PeerMessage::AppendEntriesReply(reply) => Some(reply.outcome.clone()),
        _ => None,
    });
    replies.collect()
}

fn chunk(term: u64, last: EntryId, offset: u64, data: &'static [u8], done: bool) -> PeerMessage {
    let meta = SnapshotMeta {
        last,
        time: ClusterTime(77),
        configuration: configuration(3, 0),
        size: 4,
        checksum: 0,
    };
    let data = Bytes::from_static(data);
    let time = ClusterTime(80);
    let round = Round(1);
    PeerMessage::InstallSnapshot(InstallSnapshot { term: Term(term), meta, offset, data, done, time, round })
}
