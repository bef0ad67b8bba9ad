//! Clients that have seen more than the cluster has, after all servers were restored from an older copy (S12,
//! S13).

use std::time::Duration;

use atomix_engine::{Options, Recovered};
use atomix_protocol::client::{
    Attach, ClientRequest, ClientResponse, EndReason, Leadership, OpenSession, Seen,
};
use atomix_protocol::codec::Frame;
use atomix_protocol::peer::{AppendEntriesReply, AppendOutcome, PeerMessage, PreVoteReply, RequestVoteReply};
use atomix_protocol::{ClientId, ClusterTime, Entry, EntryId, EntryKind, Index, LinkId, SessionId, Term};
use bytes::Bytes;

use crate::solo::{KEY, Solo, address, client, leader, on_disk, open, peer};

fn attach(solo: &mut Solo, session: SessionId, seen: Seen) -> LinkId {
    let link = solo.greeted_by(client(None));
    solo.ask(link, ClientRequest::Seen(seen));
    let last_event = Index::ZERO;
    solo.ask(link, ClientRequest::Attach(Attach { session, key: KEY, last_event, read_only: false }));
    link
}

#[test]
fn s12_a_client_that_has_seen_more_gets_no_answer() {
    let (mut solo, _, session) = leader();
    let (applied, _) = solo.engine.table().applied();
    let stranger = Some(Leadership { since: Index(1), nonce: 7 });
    for (index, leadership, ends) in
        [(applied, None, false), (applied.next(), None, true), (applied, stranger, true)]
    {
        let link = attach(&mut solo, session, Seen { index, leadership });
        let told = solo.told(link);
        let ended = ClientResponse::Ended { session, reason: EndReason::Restored };
        assert_eq!(told.first() == Some(&ended), ends, "{index} {leadership:?}: {told:?}");
        assert_eq!(told.len(), 1, "{told:?}");
    }
}

/// Server 1 of three leads. The test sends the messages of server 2 on this link.
fn leader_of_three() -> (Solo, LinkId) {
    let mut solo = Solo::member(3);
    let voice = solo.greeted_by(peer(2));
    let term = Term(1);
    solo.wait(Duration::from_millis(700));
    let pre_vote = PreVoteReply { asked: term, granted: true, current: Term::ZERO, sticky: false };
    solo.hear(voice, &Frame::Peer(PeerMessage::PreVoteReply(pre_vote)));
    solo.write();
    let vote = RequestVoteReply { term, asked: term, granted: true };
    solo.hear(voice, &Frame::Peer(PeerMessage::RequestVoteReply(vote)));
    solo.write();
    acknowledge(&mut solo, voice, term);
    (solo, voice)
}

/// Server 2 has the first entry, and answers the latest heartbeat round.
fn acknowledge(solo: &mut Solo, voice: LinkId, term: Term) {
    let round = solo.engine.raft().expect("a member").round();
    let outcome = AppendOutcome::Durable(Index(1));
    let reply = AppendEntriesReply { term, round, room: true, abstains: false, outcome };
    solo.hear(voice, &Frame::Peer(PeerMessage::AppendEntriesReply(reply)));
}

#[test]
fn s12_a_leader_that_may_be_deposed_ends_no_session() {
    let seen = Seen { index: Index(900), leadership: None };
    let session = SessionId(1);
    for (term, expected) in [(Term(1), Some(EndReason::Restored)), (Term(2), None)] {
        let (mut solo, voice) = leader_of_three();
        assert_eq!(solo.engine.status(solo.now).role, "leader");
        let link = attach(&mut solo, session, seen);
        assert_eq!(solo.told(link), [], "no quorum has confirmed yet that it leads");
        acknowledge(&mut solo, voice, term);
        let told = solo.told(link);
        match expected {
            Some(reason) => assert_eq!(told, [ClientResponse::Ended { session, reason }]),
            None => assert!(matches!(told[..], [ClientResponse::NotLeader { .. }]), "{told:?}"),
        }
    }
}

#[test]
fn s13_a_server_whose_disk_may_be_a_copy_says_for_how_long_others_may_count_on_more() {
    let id = EntryId::new(Term(1), Index(1));
    let entry = Entry { id, time: ClusterTime::ZERO, kind: EntryKind::NoOp, payload: Bytes::new() };
    let hour = Duration::from_secs(3_600);
    for (may_be_a_copy, limit, told) in
        [(false, None, None), (true, None, Some(3_001)), (true, Some(hour), Some(3_598_001))]
    {
        let recovered = Recovered { may_be_a_copy, entries: vec![entry.clone()], ..on_disk(1) };
        let change = |options: &mut Options| {
            options.session_timeouts.1 = limit.unwrap_or(options.session_timeouts.1);
        };
        let mut solo = Solo::with(recovered, vec![address(1)], change);
        solo.wait(Duration::from_secs(2));
        solo.write();
        // The timeout of a session that is opened now does not matter.
        for (client_id, timeout_ms) in [(1, 60_000), (2, 1_000)] {
            let link = solo.greeted_by(client(None));
            solo.ask(link, ClientRequest::Seen(Seen::default()));
            let open = OpenSession { client: ClientId(client_id), timeout_ms, ..open(1) };
            solo.ask(link, ClientRequest::Open(open));
            solo.write();
            let settled = solo.told(link).into_iter().find_map(|response| match response {
                ClientResponse::History(history) => Some(history.settled_in_ms),
                _ => None,
            });
            assert_eq!(settled, told);
            assert!(solo.opened(link).is_some());
        }
    }
}
