//! Tests for calls that are queued because of the in-flight limits or a busy server.

use atomix_protocol::access::Limit;
use atomix_protocol::limits::{REQUEST_BYTES_IN_FLIGHT, WAITING_CALL_BYTES};

use super::*;

/// Creates a session in which this many calls of one byte may wait. Its window has 16 commands.
fn waiting(calls: usize) -> Rig {
    let mut rig = Rig::connected();
    rig.core.waiting_bytes = calls * (1 + WAITING_CALL_BYTES);
    rig
}

impl Rig {
    fn write(&mut self, deadline: Option<LocalTime>) -> Result<Sequence, NotDone> {
        self.core.submit(self.now, Bytes::from_static(b"w"), deadline)
    }

    fn read(&mut self) -> Result<u64, NotDone> {
        self.core.query(self.now, Bytes::from_static(b"r"), Consistency::Linearizable, None)
    }

    /// Returns the sequences that were sent. Those of skips are negative.
    fn sent(&mut self) -> Vec<i64> {
        let sequence = |request| match request {
            ClientRequest::Command(entry) => match SessionEntry::decode(&entry) {
                Ok(SessionEntry::Command(header, _)) => Some(header.sequence.0.cast_signed()),
                Ok(SessionEntry::Skip(header)) => Some(-header.sequence.0.cast_signed()),
                other => panic!("{other:?}"),
            },
            _ => None,
        };
        self.requests().into_iter().filter_map(sequence).collect()
    }

    fn tickets(&mut self) -> Vec<u64> {
        let ticket =
            |request| if let ClientRequest::Query(header, _) = request { Some(header.ticket) } else { None };
        self.requests().into_iter().filter_map(ticket).collect()
    }

    /// Refuses the first command, and returns what the client sends next.
    fn refuse(&mut self, reason: NotLogged) -> Vec<i64> {
        self.respond(MAIN, ClientResponse::NotLogged { sequence: Sequence(1), reason });
        loop {
            self.respond(MAIN, ClientResponse::Confirmed { contact: u64::MAX });
            match self.sent() {
                sent if sent.is_empty() => self.pass(),
                sent => return sent,
            }
        }
    }
}

#[test]
fn s2_commands_beyond_the_window_wait_in_order_up_to_the_limit() {
    let mut rig = waiting(3);
    for sequence in 1..=19 {
        assert_eq!(rig.write(None), Ok(Sequence(sequence)));
    }
    assert_eq!(rig.write(None), Err(NotDone::Busy));
    assert_eq!(rig.core.submit_reserved(rig.now, Bytes::new(), None), Ok(Sequence(20)));
    assert_eq!(rig.sent(), Vec::from_iter(1..=16));
    rig.reply(1, 101, 0);
    assert_eq!(rig.sent(), [17]);
    rig.reply(2, 102, 0);
    rig.reply(3, 103, 0);
    assert_eq!(rig.sent(), [18, 19, 20], "the last one uses the reserve");
    assert_eq!(rig.write(None), Ok(Sequence(21)));
}

#[test]
fn s2_queries_beyond_the_window_wait_up_to_the_limit() {
    let mut rig = waiting(3);
    for _ in 0..19 {
        rig.read().unwrap();
    }
    assert_eq!(rig.read(), Err(NotDone::Busy));
    let tickets = rig.tickets();
    assert_eq!(tickets.len(), 16);
    rig.answer(MAIN, tickets[7], 100, 0);
    assert_eq!(rig.tickets().len(), 1);
    rig.read().expect("there is room again");
}

#[test]
fn s2_a_close_waits_for_the_queries_that_wait() {
    let mut rig = waiting(1);
    for _ in 0..17 {
        rig.read().unwrap();
    }
    let tickets = rig.tickets();
    rig.core.close(rig.now);
    assert_eq!(rig.requests(), []);
    rig.answer(MAIN, tickets[0], 100, 0);
    assert!(matches!(rig.requests()[..], [ClientRequest::Query(..), ClientRequest::Close]));
}

#[test]
fn s2_the_bytes_in_flight_are_bounded() {
    let mut rig = waiting(1 << 20);
    rig.core.options.command_bytes = usize::MAX;
    let large = Bytes::from(vec![0; REQUEST_BYTES_IN_FLIGHT / 2]);
    for _ in 0..4 {
        rig.core.query(rig.now, large.clone(), Consistency::Linearizable, None).unwrap();
    }
    let tickets = rig.tickets();
    assert_eq!(tickets.len(), 2);
    rig.answer(MAIN, tickets[0], 100, 0);
    assert_eq!(rig.tickets().len(), 1);
    for _ in 0..4 {
        rig.core.submit(rig.now, large.clone(), None).unwrap();
    }
    assert_eq!(rig.sent(), [1, 2]);
    rig.reply(2, 102, 0);
    assert_eq!(rig.sent(), [3]);
}

#[test]
fn s2_a_query_goes_behind_the_commands_that_it_must_see() {
    let mut rig = waiting(9);
    for _ in 0..17 {
        rig.write(None).unwrap();
    }
    let (withdrawn, kept) = (rig.read().unwrap(), rig.read().unwrap());
    assert_eq!(rig.tickets(), []);
    assert!(rig.core.cancel_queued(rig.now, withdrawn));
    rig.reply(1, 101, 0);
    assert_eq!(rig.tickets().len(), 1);
    assert!(!rig.core.cancel_queued(rig.now, kept), "it was sent");
    assert_eq!(rig.core.queries.queued_bytes() + rig.core.window.queued_bytes(), 0);
}

#[test]
fn s2_a_command_waits_for_a_busy_server_as_long_as_its_caller_does() {
    for reason in [NotLogged::Busy, NotLogged::Limit(Limit::BytesInFlight)] {
        let mut rig = waiting(1);
        let deadline = rig.now + Duration::from_secs(5);
        rig.write(Some(deadline)).unwrap();
        rig.drain();
        while rig.now < deadline {
            assert_eq!(rig.refuse(reason), [1]);
        }
        assert_eq!(rig.refuse(reason), [-1]);
    }
}

#[test]
fn s2_a_command_waits_two_seconds_for_its_rate_and_not_for_a_full_disk() {
    let mut rig = waiting(1);
    rig.write(None).unwrap();
    rig.drain();
    let give_up = rig.now + Duration::from_secs(2);
    while rig.now < give_up {
        assert_eq!(rig.refuse(NotLogged::Limit(Limit::LogRate)), [1]);
    }
    assert_eq!(rig.refuse(NotLogged::Limit(Limit::LogRate)), [-1]);

    let mut rig = waiting(1);
    rig.write(None).unwrap();
    rig.drain();
    assert_eq!(rig.refuse(NotLogged::Full), [-1]);
}
