//! Tests sessions whose expiry is in the log but not yet committed.

use std::cell::RefCell;
use std::time::Duration;

use atomix_engine::Input;
use atomix_protocol::client::{Attach, ClientRequest, ClientResponse, KeepAlive};
use atomix_protocol::codec::Frame;
use atomix_protocol::peer::{AppendEntriesReply, AppendOutcome, PeerMessage, PreVoteReply, RequestVoteReply};
use atomix_protocol::session::{Expire, Open, SessionEntry};
use atomix_protocol::{ClientId, Entry, EntryId, EntryKind, EntryNumber, Index, Sequence, SessionId, Term};

use crate::identity::heartbeat;
use crate::support::client_rig::{ClientRig, TIMEOUT, User};
use crate::support::journal::Journal;
use crate::support::single_server::{KEY, SingleServer, address, client, command, peer};

/// Returns a leader that has logged the expiry of a session. Its disk has not completed that write.
fn expiring() -> (ClientRig, User) {
    let mut rig = ClientRig::new(|_| ());
    let user = rig.open();
    rig.command(user, 1, "before");
    let logged = rig.last_index();
    rig.server.wait(3 * TIMEOUT);
    assert_eq!(rig.last_index(), logged + 1);
    (rig, user)
}

#[test]
fn s7_silence_ends_no_session_without_a_commit() {
    let (mut rig, user) = expiring();
    assert!(rig.is_open(user));
    rig.work();
    assert!(!rig.is_open(user));
}

/// The machine may be suspended at any moment. A time from before that would let the silence of a session
/// begin too early.
#[test]
fn s7_an_input_gets_a_time_after_its_arrival() {
    let mut rig = ClientRig::new(|_| ());
    let now = rig.server.now;
    let calls = RefCell::new(Vec::new());
    let mut inputs = vec![vec![Input::Tick], vec![Input::Tick]];
    let clock = || {
        calls.borrow_mut().push("clock");
        now
    };
    rig.server
        .engine
        .take_inputs(&clock, &mut |_| inputs.pop().inspect(|_| calls.borrow_mut().push("input")));
    assert_eq!(calls.take()[..4], ["input", "clock", "input", "clock"], "the clock is read too early");
}

#[test]
fn s7_a_command_behind_the_expiry_is_skipped_both_live_and_in_a_replay() {
    let (mut rig, user) = expiring();
    let expiry = rig.last_index();
    rig.server.hear(user.link, &command(user.session, 2));
    assert_eq!(rig.last_index(), expiry + 1);
    rig.work();
    assert!(rig.told(user).contains("ended"));
    let live = Journal::lines_of(rig.server.engine.machine());
    rig.restart();
    assert_eq!(Journal::lines_of(rig.server.engine.machine()), live, "replicas differ");
}

/// An earlier leader may have committed the expiry. The new leader learns that only when it commits its own
/// no-op.
#[test]
fn s6_a_new_leader_confirms_no_contact_before_its_own_no_op() {
    let session = SessionId(1);
    let open =
        Open { client: ClientId(1), attempt: 1, key: KEY, principal: String::new(), timeout_ms: 1_000 };
    let entries = [SessionEntry::Open(open), SessionEntry::Expire(Expire { session, decided_in: Term(1) })];
    let PeerMessage::AppendEntries(mut append) = heartbeat(1) else { unreachable!() };
    append.leader_commit = Index(1);
    for (index, entry) in (1..).zip(entries) {
        let id = EntryId::new(Term(1), Index(index));
        let time = append.time;
        append.entries.push(Entry { id, time, kind: EntryKind::Session, payload: entry.encode() });
    }
    let mut rig = SingleServer::member(3);
    let dialed = rig.dialed(&address(3));
    rig.hear(dialed, &Frame::Hello(peer(3)));
    let from_peer = rig.greeted_by(peer(3));
    let hear = |rig: &mut SingleServer, message| {
        rig.hear(from_peer, &Frame::Peer(message));
        rig.write();
    };
    hear(&mut rig, PeerMessage::AppendEntries(append));
    // Server 3 elects this server. Then it answers heartbeats, but does not store the no-op.
    rig.wait(Duration::from_millis(700));
    let (current, term) = (Term(1), Term(2));
    let pre_vote = PreVoteReply { asked: term, granted: true, current, sticky: false };
    hear(&mut rig, PeerMessage::PreVoteReply(pre_vote));
    hear(&mut rig, PeerMessage::RequestVoteReply(RequestVoteReply { term, asked: term, granted: true }));
    let link = rig.greeted_by(client(None));
    rig.ask(
        link,
        ClientRequest::Attach(Attach { session, key: KEY, last_event: EntryNumber(0), read_only: false }),
    );
    let alive =
        KeepAlive { contact: 1, acknowledged_event: EntryNumber::ZERO, lowest_unanswered: Sequence(1) };
    rig.ask(link, ClientRequest::KeepAlive(alive));
    for _ in 0..4 {
        rig.wait(Duration::from_millis(50));
        let round = rig.engine.raft().unwrap().round();
        let outcome = AppendOutcome::Durable(Index(2));
        let reply = AppendEntriesReply { term, round, room: true, abstains: false, outcome };
        hear(&mut rig, PeerMessage::AppendEntriesReply(reply));
    }
    assert_eq!(rig.engine.status(rig.now).role, "leader");
    let confirmed = rig.told(link).contains(&ClientResponse::Confirmed { contact: 1 });
    assert!(!confirmed, "the session may have ended");
}
