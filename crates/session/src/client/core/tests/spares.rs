//! Tests for spare connections (S18). A spare is only an optimization, so whatever goes wrong with one, the
//! client must soon continue as it would without it.

use atomix_protocol::access::Denial;
use atomix_protocol::spares::{Announcement, Invitation};
use atomix_protocol::{EntryNumber, Index, Term};

use super::*;

const MS: Duration = Duration::from_millis(1);
/// Term of the first leader.
const TERM: u64 = 5;

impl Rig {
    /// Creates a session in a crowd, whose leader has named one more voter.
    pub(super) fn invited(sessions: u32) -> Self {
        let mut rig = Rig::connected();
        let voters = vec![(ServerId(1), "leader".into()), (ServerId(2), "successor".into())];
        let addresses = voters.iter().map(|(_, address)| Address::clone(address)).collect();
        rig.respond(MAIN, ClientResponse::Servers(Servers { configuration: Index(1), addresses }));
        rig.respond(MAIN, ClientResponse::Invitation(Invitation { term: Term(TERM), sessions, voters }));
        rig
    }

    /// Confirms each keep-alive, until the client dials or this time has passed.
    fn next_dial(&mut self, time: Duration) -> Option<LinkId> {
        let end = self.now + time;
        while self.now < end {
            self.pass();
            for output in self.drain() {
                if let Output::Dial(link, _) = output {
                    return Some(link);
                }
                if let Some(ClientRequest::KeepAlive(alive)) = request(output) {
                    self.respond(MAIN, ClientResponse::Confirmed { contact: alive.contact });
                }
            }
        }
        None
    }

    pub(super) fn greet_as_successor(&mut self, link: LinkId) {
        let client = Hello::of_client(Some(ClusterId(1)), BootNonce(2));
        let hello = Hello { role: Role::Server, server: Some(ServerId(2)), ..client };
        self.core.step(self.now, Input::Dialed(link));
        self.core.step(self.now, Input::Frame(link, Frame::Hello(hello).encode(GroupId::DEFAULT)));
    }

    /// Creates a session with a spare, which it returns.
    fn with_spare(sessions: u32) -> (Self, LinkId) {
        let mut rig = Rig::invited(sessions);
        let spare = rig.next_dial(6_000 * MS + 5 * MS * sessions).expect("it dials a spare");
        rig.greet_as_successor(spare);
        rig.drain();
        (rig, spare)
    }

    /// Closes the main link, and refuses the dial of the former leader.
    fn kill_leader(&mut self) {
        self.core.step(self.now, Input::Closed(MAIN));
        let (link, to, delay) = self.search();
        assert!(to == "leader" && delay <= 5 * MS, "a client whose own link has broken must not wait");
        self.core.step(self.now, Input::Closed(link));
    }

    /// Lets time pass until the client dials. It must send nothing meanwhile.
    fn search(&mut self) -> (LinkId, String, Duration) {
        let begin = self.now;
        loop {
            for output in self.drain() {
                assert!(!matches!(output, Output::Send(..)), "{output:?}");
                if let Output::Dial(link, to) = output {
                    return (link, to.to_string(), self.now.since(begin));
                }
            }
            self.pass();
        }
    }

    /// Returns whether the client asks to be attached after an announcement.
    fn follows(&mut self, spare: LinkId, term: u64) -> bool {
        self.respond(spare, ClientResponse::Announcement(Announcement { term: Term(term) }));
        self.drain().into_iter().filter_map(request).any(|sent| matches!(sent, ClientRequest::Attach(_)))
    }
}

#[test]
fn s18_a_client_follows_only_a_later_leader() {
    let (mut rig, spare) = Rig::with_spare(1_000);
    assert!(!rig.follows(spare, TERM));
    assert_eq!(rig.core.bound_link(), Some(MAIN));
    // The former leader is frozen, and the client has not noticed.
    assert!(rig.follows(spare, TERM + 1));
    rig.respond(spare, attached());
    assert_eq!(rig.core.bound_link(), Some(spare));
    assert!(!rig.follows(spare, TERM + 1) && rig.core.bound_link() == Some(spare));
    assert!(rig.follows(MAIN, TERM + 2), "the link to the former leader is no spare");
}

#[test]
fn s18_a_corrupt_frame_closes_a_spare_but_a_late_invitation_does_not() {
    let (mut rig, spare) = Rig::with_spare(1_000);
    let mut closes = |frame| {
        rig.core.step(rig.now, Input::Frame(spare, frame));
        rig.drain().contains(&Output::Close(spare))
    };
    let encode = |response| Frame::Response(response).encode(GroupId::DEFAULT);
    assert!(!closes(encode(ClientResponse::Invitation(Invitation::default()))));
    let announcement = encode(ClientResponse::Announcement(Announcement { term: Term(TERM + 1) }));
    assert!(closes(announcement.slice(..announcement.len() - 1)), "the client keeps a corrupt spare");
}

#[test]
fn s18_one_round_trip_renews_the_validity() {
    let (mut rig, spare) = Rig::with_spare(1_000);
    rig.now = rig.now + 500 * MS;
    let before = rig.core.contacts.valid_until();
    rig.respond(spare, ClientResponse::Announcement(Announcement { term: Term(TERM + 1) }));
    let sent = Vec::from_iter(rig.drain().into_iter().filter_map(request));
    let [.., ClientRequest::Attach(_), ClientRequest::KeepAlive(alive)] = &sent[..] else {
        panic!("{sent:?}")
    };
    rig.respond(spare, attached());
    assert_eq!(rig.core.contacts.valid_until(), before);
    rig.respond(spare, ClientResponse::Confirmed { contact: alive.contact });
    assert!(rig.core.contacts.valid_until() > before);
}

#[test]
fn s18_a_dead_spare_delays_the_search_by_little_and_a_late_one_still_wins() {
    for (sessions, wait) in [(64, 50 * MS), (1_000, 250 * MS), (10_000, 750 * MS), (100_000, 750 * MS)] {
        let (mut rig, spare) = Rig::with_spare(sessions);
        let begin = rig.now;
        rig.kill_leader();
        let (dialed, to, _) = rig.search();
        assert_eq!((to.as_str(), rig.now.since(begin)), ("successor", wait));
        rig.respond(spare, ClientResponse::Announcement(Announcement { term: Term(TERM + 1) }));
        assert!(rig.drain().contains(&Output::Close(dialed)));
        rig.respond(spare, attached());
        assert_eq!(rig.core.bound_link(), Some(spare));
    }
}

#[test]
fn s18_a_client_waits_only_while_it_has_the_spare() {
    let (mut rig, spare) = Rig::with_spare(1_000);
    rig.kill_leader();
    rig.now = rig.now + 50 * MS;
    rig.core.step(rig.now, Input::Closed(spare));
    let (_, to, delay) = rig.search();
    assert_eq!((to.as_str(), delay), ("successor", Duration::ZERO));

    let mut rig = Rig::invited(1_000);
    rig.core.step(rig.now, Input::Closed(MAIN));
    let (_, to, delay) = rig.search();
    assert!(to == "successor" && delay <= 5 * MS, "it dials {to} after {delay:?}");
}

#[test]
fn s18_a_hand_over_costs_a_wait_only_if_the_named_leader_has_the_spare() {
    for (named, wait) in [("successor", 250 * MS), ("newcomer", Duration::ZERO)] {
        let (mut rig, _) = Rig::with_spare(1_000);
        rig.respond(MAIN, ClientResponse::NotLeader { leader: Some(named.into()), term: Term(TERM + 1) });
        let mut outputs = rig.drain();
        assert!(!outputs.contains(&Output::Close(MAIN)));
        let begin = rig.now;
        while !outputs.iter().any(|output| matches!(output, Output::Dial(_, to) if to.as_str() == named)) {
            rig.pass();
            outputs = rig.drain();
        }
        assert_eq!(rig.now.since(begin), wait);
    }
}

#[test]
fn s18_a_client_that_is_cut_off_from_the_leader_searches_while_its_session_is_valid() {
    for sessions in [64, 1_000, 3_000, 10_000, 100_000] {
        let (mut rig, _) = Rig::with_spare(sessions);
        let end = rig.core.contacts.valid_until();
        while !rig
            .drain()
            .iter()
            .any(|output| matches!(output, Output::Dial(_, to) if to.as_str() == "successor"))
        {
            rig.pass();
        }
        assert!(end.since(rig.now) >= Duration::from_millis(TIMEOUT_MS / 7), "with {sessions} sessions");
    }
}

#[test]
fn s18_only_a_client_with_spares_waits_longer_for_a_busy_leader() {
    let timeout = |rig: Rig| rig.core.response_timeout(connection::LinkRole::Main);
    let usual = timeout(Rig::connected());
    assert_eq!([Rig::invited(4_000), Rig::with_spare(1_000).0].map(timeout), [usual; 2]);
    assert_eq!(timeout(Rig::with_spare(4_000).0), 1_000 * MS);
}

#[test]
fn s18_a_busy_client_reads_its_spare_before_it_dials() {
    let (mut rig, _) = Rig::with_spare(1_000);
    rig.kill_leader();
    rig.now = rig.now + 400 * MS;
    assert_eq!(rig.search().2, 250 * MS);
}

#[test]
fn s18_a_spare_that_closes_or_is_denied_after_its_announcement_ends_no_session() {
    let denied = Frame::Response(ClientResponse::Denied(Denial::UnknownToken)).encode(GroupId::DEFAULT);
    for is_denied in [false, true] {
        let (mut rig, spare) = Rig::with_spare(1_000);
        assert!(rig.follows(spare, TERM + 1));
        let input = if is_denied { Input::Frame(spare, denied.clone()) } else { Input::Closed(spare) };
        rig.core.step(rig.now, input);
        let (_, to, delay) = rig.search();
        assert!(to == "successor" && delay <= 5 * MS, "it dials {to} after {delay:?}");
        assert_eq!(rig.core.end(), None);
    }
}

#[test]
fn s18_spares_give_way_to_the_other_files_of_the_process() {
    let mut rig = Rig::invited(1_000);
    rig.core.note_open_files(rig.now, 0.6);
    assert_eq!(rig.next_dial(30_000 * MS), None);
    rig.core.note_open_files(rig.now, 0.4);
    let spare = rig.next_dial(11_000 * MS).expect("it dials a spare");
    rig.greet_as_successor(spare);
    for (share, is_closed) in [(0.6, false), (0.8, true)] {
        rig.core.note_open_files(rig.now, share);
        assert_eq!(rig.drain().contains(&Output::Close(spare)), is_closed);
    }
}

#[test]
fn s18_a_voter_that_refuses_spares_is_dialled_ever_less() {
    let mut rig = Rig::invited(1_000);
    let end = rig.now + Duration::from_secs(600);
    let mut dials = 0;
    while let Some(spare) = rig.next_dial(end.since(rig.now)) {
        dials += 1;
        rig.greet_as_successor(spare);
        rig.core.step(rig.now, Input::Closed(spare));
        assert!(rig.core.is_scout(spare), "its end would be reported as the cause of an outage");
    }
    assert!((5..=7).contains(&dials), "{dials} dials");
    assert_eq!(rig.core.state(), SessionState::Connected);
}

#[test]
fn s18_a_former_leader_that_closes_its_spare_right_away_is_redialed_later() {
    // The time that the connection served as the main connection doesn't count.
    for (time_as_spare, pause) in [(4_999 * MS, 10_000 * MS), (5_000 * MS, 5_000 * MS)] {
        let (mut rig, spare) = Rig::with_spare(0);
        assert!(rig.follows(spare, TERM + 1));
        rig.respond(spare, attached());
        let voters = vec![(ServerId(1), "leader".into()), (ServerId(2), "successor".into())];
        let invitation = Invitation { term: Term(TERM + 1), sessions: 0, voters };
        rig.respond(spare, ClientResponse::Invitation(invitation));
        rig.serve(time_as_spare, leader::healthy);

        rig.core.step(rig.now, Input::Closed(MAIN));
        let closed = rig.now;
        rig.serve_until(60_000 * MS, leader::healthy, |output| matches!(output, Output::Dial(..)));
        assert_eq!(rig.now.since(closed), pause, "closed after {time_as_spare:?}");
    }
}

impl Rig {
    /// Submits a command, and lets time pass until the client dials because the leader is silent. Returns the dial,
    /// the time until then, and whether the link to the leader is still open.
    fn meet_silence(&mut self) -> (LinkId, Duration, bool) {
        self.submit(1);
        let begin = self.now;
        let mut is_open = true;
        loop {
            for output in self.drain() {
                match output {
                    Output::Close(MAIN) => is_open = false,
                    Output::Dial(link, _) => return (link, self.now.since(begin), is_open),
                    _ => {}
                }
            }
            self.pass();
        }
    }
}

#[test]
fn s18_a_late_confirmation_of_the_leader_ends_the_search_which_began_no_later() {
    let (_, usual, is_open) = Rig::connected().meet_silence();
    assert!(!is_open, "a client outside of a crowd keeps no second link");
    for sessions in [64, 1_000, 100_000] {
        let mut rig = Rig::invited(sessions);
        let (dialed, delay, is_open) = rig.meet_silence();
        assert!(is_open && delay <= usual + 5 * MS, "it dials after {delay:?}");

        // The reply and the event precede the attachment, so the leader sends them again.
        rig.reply(1, 10, 0);
        rig.event(11, 0, &[1]);
        assert!(rig.drain().is_empty(), "the server may be deposed, or may not hear the client");
        let before = rig.core.contacts.valid_until();
        rig.respond(MAIN, ClientResponse::Confirmed { contact: 2 });
        assert!(rig.core.contacts.valid_until() > before);
        let outputs = rig.drain();
        assert!(outputs.contains(&Output::Close(dialed)));
        let sent = Vec::from_iter(outputs.into_iter().filter_map(request));
        let [.., ClientRequest::Attach(attach), ClientRequest::KeepAlive(_)] = &sent[..] else {
            panic!("{sent:?}")
        };
        assert_eq!(attach.last_event, EntryNumber::ZERO);
        rig.respond(MAIN, attached());
        assert_eq!(rig.core.bound_link(), Some(MAIN));
        let mut sent = rig.drain().into_iter().filter_map(request);
        assert!(sent.any(|sent| matches!(sent, ClientRequest::Command(_))), "the command is not sent again");
    }
}

#[test]
fn s18_the_silent_link_never_stands_in_the_way_of_another() {
    let at_limit = ClientResponse::Denied(Denial::Limit(atomix_protocol::access::Limit::Connections));
    type End<'a> = &'a dyn Fn(&mut Rig, LinkId);
    let ends: [End<'_>; 4] = [
        &|rig, dialed| {
            rig.greet_as_successor(dialed);
            rig.respond(dialed, attached());
        },
        // Only the link was broken, and the same server still leads.
        &|rig, dialed| rig.send_hello(dialed),
        &|rig, dialed| {
            rig.core.step(rig.now, Input::Dialed(dialed));
            rig.respond(dialed, at_limit.clone());
        },
        &|rig, _| rig.core.note_open_files(rig.now, 0.8),
    ];
    for (number, end) in ends.into_iter().enumerate() {
        let mut rig = Rig::invited(1_000);
        let (dialed, ..) = rig.meet_silence();
        end(&mut rig, dialed);
        assert!(rig.drain().contains(&Output::Close(MAIN)), "case {number}");
    }
}

#[test]
fn s18_a_former_leader_that_wakes_up_does_not_win_its_clients_back() {
    let (mut rig, spare) = Rig::with_spare(1_000);
    rig.meet_silence();
    assert!(rig.follows(spare, TERM + 1));
    rig.respond(MAIN, ClientResponse::Confirmed { contact: 2 });
    rig.respond(spare, attached());
    assert_eq!(rig.core.bound_link(), Some(spare));
    assert!(rig.drain().contains(&Output::Close(MAIN)));
}

#[test]
fn s18_a_return_to_a_deposed_leader_awaits_no_announcement_on_a_link_with_the_session() {
    let mut rig = Rig::invited(10_000);
    let (dialed, ..) = rig.meet_silence();
    // The successor attaches the session to this link, and so never announces itself there.
    rig.greet_as_successor(dialed);
    rig.respond(MAIN, ClientResponse::Confirmed { contact: 2 });
    rig.respond(MAIN, ClientResponse::NotLeader { leader: Some("successor".into()), term: Term(TERM + 1) });
    let is_dial = |output: &Output| matches!(output, Output::Dial(_, to) if to.as_str() == "successor");
    assert!(rig.drain().iter().any(is_dial), "it waits for an announcement");
}

#[test]
fn s18_a_leader_that_confirms_late_and_then_freezes_is_left_within_half_the_timeout() {
    for lateness in [0, 100, 1_000, 2_500] {
        let mut rig = Rig::invited(1_000);
        rig.meet_silence();
        rig.now = rig.now + lateness * MS;
        rig.respond(MAIN, ClientResponse::Confirmed { contact: 2 });
        rig.drain();
        let (.., delay) = rig.search();
        assert!(
            delay <= TIMEOUT_MS as u32 / 2 * MS + 50 * MS,
            "{lateness} ms late: it dials after {delay:?}"
        );
    }
}

impl Rig {
    /// Creates a session whose wait for an announcement has passed, and that has asked the successor to
    /// attach it. Returns the spare and the new connection.
    fn in_long_election() -> (Self, LinkId, LinkId) {
        let (mut rig, spare) = Rig::with_spare(64);
        rig.kill_leader();
        let (dialed, ..) = rig.search();
        rig.greet_as_successor(dialed);
        assert!(!rig.drain().contains(&Output::Close(spare)), "the search closes the spare");
        (rig, spare, dialed)
    }
}

#[test]
fn s18_a_spare_outlasts_a_search_during_a_long_election() {
    let (mut rig, spare, dialed) = Rig::in_long_election();
    // A candidate doesn't respond until the election is over.
    let mut outputs = Vec::new();
    while !outputs.contains(&Output::Close(dialed)) {
        rig.pass();
        outputs.extend(rig.drain());
    }
    assert!(!outputs.contains(&Output::Close(spare)));
    assert!(rig.follows(spare, TERM + 1));
}

#[test]
fn s18_a_search_leaves_one_connection_to_each_voter() {
    for response in [attached(), ClientResponse::NotLeader { leader: None, term: Term(TERM) }] {
        let (mut rig, spare, dialed) = Rig::in_long_election();
        rig.respond(dialed, response);
        let outputs = rig.drain();
        assert!(outputs.contains(&Output::Close(spare)) && !outputs.contains(&Output::Close(dialed)));
    }
}

#[test]
fn s18_a_client_asks_the_winner_on_one_connection_at_a_time() {
    let (mut rig, spare, dialed) = Rig::in_long_election();
    assert!(!rig.follows(spare, TERM + 1), "two requests to attach can overtake each other");
    rig.respond(dialed, ClientResponse::NotLeader { leader: None, term: Term(TERM + 1) });
    assert!(rig.follows(dialed, TERM + 1));
}
