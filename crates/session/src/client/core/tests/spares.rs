//! A spare is only a shortcut: whatever is wrong with it, the client goes on as it would without.

use atomix_protocol::access::Denial;
use atomix_protocol::spares::Invitation;

use super::*;

const MS: Duration = Duration::from_millis(1);

impl Rig {
    /// Creates a session in a crowd of 1,000, whose leader has named one more voter.
    fn invited() -> Self {
        let mut rig = Rig::connected();
        let voters = vec![(ServerId(1), "leader".into()), (ServerId(2), "successor".into())];
        let addresses = voters.iter().map(|(_, address)| Address::clone(address)).collect();
        rig.respond(MAIN, ClientResponse::Servers(Servers { configuration: Index(1), addresses }));
        rig.core.step(rig.now, Input::Frame(MAIN, Invitation { sessions: 1_000, voters }.encode()));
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

    fn greet_as_successor(&mut self, link: LinkId) {
        let client = Hello::of_client(Some(ClusterId(1)), BootNonce(2));
        let hello = Hello { role: Role::Server, server: Some(ServerId(2)), ..client };
        self.core.step(self.now, Input::Dialed(link));
        self.core.step(self.now, Input::Frame(link, Frame::Hello(hello).encode(GroupId::DEFAULT)));
    }

    /// Creates a session that has lost its leader, and has asked to be attached on the spare, which it returns.
    fn on_spare() -> (Self, LinkId) {
        let mut rig = Rig::invited();
        let spare = rig.next_dial(11_000 * MS).expect("it dials a spare");
        rig.greet_as_successor(spare);
        rig.core.step(rig.now, Input::Closed(MAIN));
        rig.pass();
        let outputs = rig.drain();
        assert_eq!(dial_in(&outputs), None);
        assert!(outputs.into_iter().filter_map(request).any(|sent| matches!(sent, ClientRequest::Attach(_))));
        (rig, spare)
    }
}

fn dial_in(outputs: &[Output]) -> Option<(LinkId, &str)> {
    outputs.iter().find_map(|output| match output {
        Output::Dial(link, to) => Some((*link, to.as_str())),
        _ => None,
    })
}

#[test]
fn s18_a_spare_that_closes_or_is_denied_is_dialled_again_at_once() {
    let denied = Frame::Response(ClientResponse::Denied(Denial::UnknownToken)).encode(GroupId::DEFAULT);
    for is_denied in [false, true] {
        let (mut rig, spare) = Rig::on_spare();
        rig.core.step(
            rig.now,
            if is_denied { Input::Frame(spare, denied.clone()) } else { Input::Closed(spare) },
        );
        assert_eq!(dial_in(&rig.drain()).map(|(_, to)| to), Some("successor"));
        assert_eq!(rig.core.end(), None);
    }
}

#[test]
fn s18_a_silent_spare_races_with_a_dial() {
    for spare_wins in [false, true] {
        let (mut rig, spare) = Rig::on_spare();
        let asked = rig.now;
        rig.pass();
        let (dialed, _) = dial_in(&rig.drain()).expect("it dials after the head start");
        assert_eq!(rig.now.since(asked), 100 * MS);
        let (winner, loser) = if spare_wins { (spare, dialed) } else { (dialed, spare) };
        if !spare_wins {
            rig.greet_as_successor(dialed);
        }
        rig.respond(winner, attached());
        assert!(rig.drain().contains(&Output::Close(loser)));
        assert_eq!(rig.core.bound_link(), Some(winner));
    }
}

#[test]
fn s18_a_frozen_server_is_given_up_as_soon_as_without_a_spare() {
    let (mut rig, _) = Rig::on_spare();
    let asked = rig.now;
    while dial_in(&rig.drain()).is_none_or(|(_, to)| to == "successor") {
        rig.pass();
    }
    // A quarter of the session timeout, and the pause between two attempts.
    assert!(rig.now.since(asked) <= Duration::from_millis(TIMEOUT_MS / 4) + 10 * MS);
}

#[test]
fn s18_spares_give_way_to_the_other_files_of_the_process() {
    let mut rig = Rig::invited();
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
    let mut rig = Rig::invited();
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
