//! Inputs that arrive while a call has the replicated state, and that need this state (W1).
//!
//! To the rest of the engine, such an input has only been late. Commands, queries and requests for a session
//! wait in their own parts, because those can limit and redirect them.

use std::collections::{BTreeSet, VecDeque};

use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::client::{Attach, ClientRequest};
use atomix_protocol::codec::Frame;
use atomix_protocol::comparison::{ChecksumReport, ChecksumRequest};
use atomix_protocol::upgrade::UpgradeAction;
use atomix_protocol::{LinkId, SessionId, SessionKey};
use bytes::Bytes;

use super::Engine;
use crate::input::Input;
use crate::leader::Leader;
use crate::node::Node;
use crate::node::links::LinkStage;

/// Maximum number of frames that wait. They are rare: those of operators, of joining servers, and of comparisons.
const MAX_FRAMES: usize = 1_024;
/// Maximum bytes of these frames.
const MAX_BYTES: usize = 16 << 20;
/// Maximum number of attempts to attach that are remembered.
const MAX_ATTEMPTS: usize = 1 << 17;

/// What waits for the end of the current call.
#[derive(Default)]
pub(super) struct Postponed {
    /// Results of jobs are limited by the jobs that the engine has given out.
    inputs: VecDeque<Input>,
    frames: usize,
    bytes: usize,
    /// The sessions that clients have tried to attach, each with the number of the key that was shown.
    attempts: BTreeSet<(SessionId, u128)>,
    /// Whether the links of clients must be compared with a new configuration.
    pub(super) checks_clients: bool,
    /// Whether a turn has run during the call.
    pub(super) has_turned: bool,
}

impl Postponed {
    pub(super) fn push(&mut self, input: Input) {
        self.inputs.push_back(input);
    }

    /// Notes that a client wants to attach its session. It may give up that link before the call returns.
    pub(super) fn note_attempt(&mut self, attach: &Attach) {
        if self.attempts.len() < MAX_ATTEMPTS {
            self.attempts.insert((attach.session, attach.key.0));
        }
    }
}

/// Returns whether an input needs the state. Each frame decides that for itself.
pub(super) fn needs_state(input: &Input) -> bool {
    match input {
        Input::Tick
        | Input::Dialed(_)
        | Input::Accepted(_)
        | Input::Identified(..)
        | Input::Frames(..)
        | Input::Closed(_)
        | Input::Written(_)
        | Input::NotWritten(..)
        | Input::Probed(_)
        | Input::Fetched { .. }
        | Input::ChunkRead { .. }
        | Input::ChunkWritten { .. }
        | Input::TooLate(_)
        | Input::HandOver
        | Input::Leave
        | Input::Seeds(_)
        | Input::Limits(_)
        | Input::NewCredentials
        | Input::DiskFailed(_)
        | Input::Room(_)
        | Input::Space(_) => false,
        Input::SnapshotTaken(_)
        | Input::SnapshotNotTaken(_)
        | Input::SnapshotDiskFull(_)
        | Input::BackupEncoded(_)
        | Input::BackupRead { .. }
        | Input::Measured(_)
        | Input::Checksums(_)
        | Input::Published(_)
        | Input::SnapshotLoaded(..)
        | Input::Restored(..)
        | Input::Scrubbed(_)
        | Input::Corrupt(..)
        | Input::RepairFinished(_) => true,
    }
}

/// Returns whether a frame must wait, while the state is lent.
pub(super) fn waits_for_state(node: &Node, id: LinkId, bytes: &Bytes) -> bool {
    let is_client = match node.links.stage(id) {
        Some(LinkStage::Greeting | LinkStage::Relay(_)) => return node.lacks_rules(),
        stage => matches!(stage, Some(LinkStage::Client(_))),
    };
    match Frame::decode(bytes) {
        Ok(Frame::Request(ClientRequest::Backup(_)) | Frame::Traces(_)) => true,
        Ok(Frame::Request(ClientRequest::Manage(_))) => node.lacks_rules(),
        // The levels of a joining server come before its request, and need no state.
        Ok(Frame::Bootstrap(message)) => matches!(message, BootstrapMessage::Join(_)),
        Ok(_) => false,
        Err(_) if atomix_protocol::spares::is_mark(bytes) => false,
        Err(_) if is_client => {
            node.lacks_rules()
                || UpgradeAction::decode(bytes).is_some()
                || atomix_protocol::backup_report::is_frame(bytes)
        }
        Err(_) => ChecksumRequest::decode(bytes).is_some() || ChecksumReport::decode(bytes).is_some(),
    }
}

impl Engine {
    /// Keeps a frame until the call has returned. Without room, a member's frame is dropped, because members
    /// repeat what matters. Any other link is closed.
    pub(super) fn postpone_frame(&mut self, id: LinkId, frame: &Bytes) {
        let postponed = &mut self.postponed;
        if postponed.frames < MAX_FRAMES && postponed.bytes + frame.len() <= MAX_BYTES {
            postponed.frames += 1;
            postponed.bytes += frame.len();
            postponed.push(Input::Frames(id, vec![frame.clone()]));
        } else if self.node.links.peer(id).is_none() {
            self.node.close(id);
        }
    }

    /// Takes up what has waited for the call that has just returned.
    pub(super) fn resume(&mut self) {
        if !self.postponed.has_turned || self.node.stopped {
            return;
        }
        let Postponed { inputs, attempts, checks_clients, .. } = core::mem::take(&mut self.postponed);
        if let Some(term) = self.elected.take() {
            self.leader = Some(Leader::elected(&mut self.node, term));
        }
        if let Some(leader) = &mut self.leader {
            leader.take_acknowledgements(&mut self.node);
            for (session, key) in attempts {
                if self.node.table.session(session).is_some_and(|info| info.key == SessionKey(key)) {
                    leader.record_contact(&self.node, session, None);
                }
            }
        }
        self.report_applied();
        if checks_clients {
            self.check_clients();
        }
        for input in inputs {
            self.step(self.node.now, input);
        }
        // A request for a session counts as a contact, so it must come before the leader looks for silence.
        self.answer_parked();
        self.follow_state();
    }
}
