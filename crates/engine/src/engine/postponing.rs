//! Postpones inputs that need the replicated state while a call has that state (W1).
//!
//! To the rest of the engine, a postponed input looks as if it had simply arrived later. Commands, queries
//! and requests to open or attach a session aren't postponed here. They wait in the parts that handle them,
//! because those parts can limit and redirect them.

use std::collections::{BTreeSet, VecDeque};

use atomix_protocol::client::{Attach, ClientRequest};
use atomix_protocol::codec::Frame;
use atomix_protocol::{GroupId, LinkId, SessionId, SessionKey};
use bytes::Bytes;

use super::Engine;
use crate::input::Input;
use crate::leader::Leader;
use crate::node::lending::HasState;

/// The maximum number of postponed frames. Such frames are rare, because they come only from operators,
/// joining servers and comparisons of copies.
const MAX_FRAMES: usize = 1_024;
/// The maximum total size of the postponed frames.
const MAX_BYTES: usize = 16 << 20;
/// The maximum number of `Attach` attempts to remember.
const MAX_ATTEMPTS: usize = 1 << 17;

/// The work that is waiting for the current call to return.
#[derive(Default)]
pub(super) struct Postponed {
    /// The postponed inputs. The results of background jobs need no limit here, because there is only one for
    /// each job that the engine started.
    inputs: VecDeque<Input>,
    frames: usize,
    bytes: usize,
    /// The sessions that clients tried to attach to, each with the key that the client presented.
    attempts: BTreeSet<(SessionId, u128)>,
    /// Whether `check_clients` must recheck the client connections once the call returns, because the
    /// configuration changed.
    pub(super) checks_clients: bool,
    /// Whether the event loop ran during the call. If it didn't, nothing can have been postponed.
    pub(super) has_iterated: bool,
}

impl Postponed {
    pub(super) fn push(&mut self, input: Input) {
        self.inputs.push_back(input);
    }

    /// Records an attempt to attach to a session. The attempt then keeps the session alive, even if the
    /// client closes its connection before the running call returns.
    pub(super) fn note_attempt(&mut self, attach: &Attach) {
        if self.attempts.len() < MAX_ATTEMPTS {
            self.attempts.insert((attach.session, attach.key.0));
        }
    }
}

impl Engine {
    /// Postpones a frame until the call returns.
    ///
    /// If the queue is full, a member's frame is dropped, because members resend anything important. Any
    /// other sender's connection is closed.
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

    pub(super) fn postpone_request(&mut self, id: LinkId, request: ClientRequest) {
        self.postpone_frame(id, &Frame::Request(request).encode(GroupId::DEFAULT));
    }

    /// Handles everything that was postponed during the call that just returned.
    pub(super) fn resume(&mut self, state: HasState) {
        if !self.postponed.has_iterated || self.node.stopped {
            return;
        }
        let Postponed { inputs, attempts, checks_clients, .. } = core::mem::take(&mut self.postponed);
        if let Some(term) = self.elected.take() {
            self.leader = Some(Leader::elected(&mut self.node, state, term));
        }
        if let Some(leader) = &mut self.leader {
            leader.take_acknowledgements(&mut self.node, state);
            for (session, key) in attempts {
                if self.node.table.get(state).session(session).is_some_and(|info| info.key == SessionKey(key))
                {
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
        // A request to open or attach to a session shows that its client is alive, so it must be handled
        // before the leader checks for expired sessions.
        self.answer_parked();
        self.follow_state();
    }
}
