//! Tests for switching from a relayed connection to a direct one.

use atomix_protocol::Term;

use super::*;

const SIDE_LINK: LinkId = LinkId(2);

impl Rig {
    /// Creates a relayed session whose side link has reached the leader, and waits for the answer to
    /// `Attach`.
    fn moving() -> Self {
        let mut rig = Rig::new(None);
        rig.send_hello(MAIN);
        rig.respond(MAIN, ClientResponse::NotLeader { leader: Some("leader".into()), term: Term(1) });
        rig.respond(MAIN, ClientResponse::RelayGranted);
        rig.open();
        rig.send_hello(SIDE_LINK);
        rig
    }

    /// Lets time pass. The leader confirms the keep-alives on the relayed link, and answers nothing else.
    fn confirm_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            for output in self.drain() {
                assert!(!matches!(output, Output::Close(MAIN)), "the client has closed its working link");
                if matches!(output, Output::Send(MAIN, _))
                    && let Some(ClientRequest::KeepAlive(alive)) = request(output)
                {
                    self.respond(MAIN, ClientResponse::Confirmed { contact: alive.contact });
                }
            }
            self.pass();
            assert!(self.now < self.core.valid_until(), "the validity has run out");
        }
    }

    fn closes_relay(&mut self) -> bool {
        self.drain().iter().any(|output| matches!(output, Output::Close(MAIN)))
    }
}

#[test]
fn s17_a_session_stays_valid_while_the_leader_delays_its_move() {
    Rig::moving().confirm_for(Duration::from_millis(3 * TIMEOUT_MS));
}

#[test]
fn s17_the_relayed_link_ends_with_the_move_or_with_the_session() {
    let mut rig = Rig::moving();
    assert!(!rig.closes_relay());
    rig.respond(SIDE_LINK, attached());
    assert!(rig.closes_relay());

    let mut rig = Rig::moving();
    rig.respond(SIDE_LINK, ClientResponse::Ended { session: SESSION, reason: EndReason::Expired });
    assert!(rig.closes_relay());
}

#[test]
fn s17_no_keep_alive_stays_due_after_the_relayed_link_has_closed() {
    let mut rig = Rig::moving();
    rig.core.step(rig.now, Input::Closed(MAIN));
    rig.now = rig.now + Duration::from_millis(TIMEOUT_MS);
    rig.core.step(rig.now, Input::Tick);
    rig.drain();
    assert!(rig.core.next_deadline() > Some(rig.now));
}
