//! Tests clients that have seen newer state than the cluster has, because all servers were restored from an
//! older copy (S12).

use std::time::Duration;

use atomix_protocol::client::{Attach, ClientRequest, ClientResponse, EndReason, Leadership, Seen};
use atomix_protocol::codec::Frame;
use atomix_protocol::peer::{AppendEntriesReply, AppendOutcome, PeerMessage, PreVoteReply, RequestVoteReply};
use atomix_protocol::{EntryNumber, Index, LinkId, SessionId, Term};

use crate::support::single_server::{KEY, SingleServer, client, leader, peer};

fn attach(rig: &mut SingleServer, session: SessionId, seen: Seen) -> LinkId {
    let link = rig.greeted_by(client(None));
    rig.ask(link, ClientRequest::Seen(seen));
    let last_event = EntryNumber::ZERO;
    rig.ask(link, ClientRequest::Attach(Attach { session, key: KEY, last_event, read_only: false }));
    link
}

#[test]
fn s12_a_client_that_has_seen_more_gets_no_answer() {
    let (mut rig, _, session) = leader();
    let applied = rig.engine.table().applied_number();
    let stranger = Some(Leadership { since: EntryNumber(1), nonce: 7 });
    for (index, leadership, ends) in
        [(applied, None, false), (applied.next(), None, true), (applied, stranger, true)]
    {
        let link = attach(&mut rig, session, Seen { index, leadership });
        let told = rig.told(link);
        let ended = ClientResponse::Ended { session, reason: EndReason::Restored };
        assert_eq!(told.first() == Some(&ended), ends, "{index} {leadership:?}: {told:?}");
        assert_eq!(told.len(), 1, "{told:?}");
    }
}

/// Server 1 of three leads. The test sends the messages of server 2 on this link.
fn leader_of_three() -> (SingleServer, LinkId) {
    let mut rig = SingleServer::member(3);
    let voice = rig.greeted_by(peer(2));
    let term = Term(1);
    rig.wait(Duration::from_millis(700));
    let pre_vote = PreVoteReply { asked: term, granted: true, current: Term::ZERO, sticky: false };
    rig.hear(voice, &Frame::Peer(PeerMessage::PreVoteReply(pre_vote)));
    rig.write();
    let vote = RequestVoteReply { term, asked: term, granted: true };
    rig.hear(voice, &Frame::Peer(PeerMessage::RequestVoteReply(vote)));
    rig.write();
    acknowledge(&mut rig, voice, term);
    (rig, voice)
}

/// Server 2 has the first entry, and answers the latest heartbeat round.
fn acknowledge(rig: &mut SingleServer, voice: LinkId, term: Term) {
    let round = rig.engine.raft().expect("a member").round();
    let outcome = AppendOutcome::Durable(Index(1));
    let reply = AppendEntriesReply { term, round, room: true, abstains: false, outcome };
    rig.hear(voice, &Frame::Peer(PeerMessage::AppendEntriesReply(reply)));
}

#[test]
fn s12_a_leader_that_may_be_deposed_ends_no_session() {
    let seen = Seen { index: EntryNumber(900), leadership: None };
    let session = SessionId(1);
    for (term, expected) in [(Term(1), Some(EndReason::Restored)), (Term(2), None)] {
        let (mut rig, voice) = leader_of_three();
        assert_eq!(rig.engine.status(rig.now).role, "leader");
        let link = attach(&mut rig, session, seen);
        assert_eq!(rig.told(link), [], "no quorum has confirmed yet that it leads");
        acknowledge(&mut rig, voice, term);
        let told = rig.told(link);
        match expected {
            Some(reason) => assert_eq!(told, [ClientResponse::Ended { session, reason }]),
            None => assert!(matches!(told[..], [ClientResponse::NotLeader { .. }]), "{told:?}"),
        }
    }
}
