//! Tests clients that have seen newer state than the cluster has, because all servers were restored from an
//! older copy (S12, S13).

use std::time::Duration;

use atomix_engine::{Options, Recovered};
use atomix_protocol::client::{
    Attach, ClientRequest, ClientResponse, EndReason, Leadership, OpenSession, Seen,
};
use atomix_protocol::codec::Frame;
use atomix_protocol::peer::{AppendEntriesReply, AppendOutcome, PeerMessage, PreVoteReply, RequestVoteReply};
use atomix_protocol::{ClientId, ClusterTime, Entry, EntryId, EntryKind, Index, LinkId, SessionId, Term};
use bytes::Bytes;

use crate::support::single_server::{KEY, SingleServer, address, client, leader, on_disk, open, peer};

fn attach(rig: &mut SingleServer, session: SessionId, seen: Seen) -> LinkId {
    let link = rig.greeted_by(client(None));
    rig.ask(link, ClientRequest::Seen(seen));
    let last_event = Index::ZERO;
    rig.ask(link, ClientRequest::Attach(Attach { session, key: KEY, last_event, read_only: false }));
    link
}

#[test]
fn s12_a_client_that_has_seen_more_gets_no_answer() {
    let (mut rig, _, session) = leader();
    let (applied, _) = rig.engine.table().applied();
    let stranger = Some(Leadership { since: Index(1), nonce: 7 });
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
    let seen = Seen { index: Index(900), leadership: None };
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
        let mut rig = SingleServer::with(recovered, vec![address(1)], change);
        rig.wait(Duration::from_secs(2));
        rig.write();
        // The timeout of a session that is opened now does not matter.
        for (client_id, timeout_ms) in [(1, 60_000), (2, 1_000)] {
            let link = rig.greeted_by(client(None));
            rig.ask(link, ClientRequest::Seen(Seen::default()));
            let open = OpenSession { client: ClientId(client_id), timeout_ms, ..open(1) };
            rig.ask(link, ClientRequest::Open(open));
            rig.write();
            let settled = rig.told(link).into_iter().find_map(|response| match response {
                ClientResponse::History(history) => Some(history.settled_in_ms),
                _ => None,
            });
            assert_eq!(settled, told);
            assert!(rig.opened(link).is_some());
        }
    }
}
