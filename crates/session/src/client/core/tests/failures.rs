//! Tests for responses that a client only gets after losing a connection, when a server knows more or less
//! about the session than the client does.

use super::*;

// Rule: S5
#[test]
fn a_reply_without_a_result_leaves_the_outcome_unknown() {
    // This client has asked for no skip, so it can't tell why the command was skipped.
    for outcome in [ReplyOutcome::ReplyGone, ReplyOutcome::Skipped] {
        let mut rig = Rig::connected();
        let sequence = rig.submit(5);
        rig.drain();
        let header =
            ReplyHeader { sequence, index: EntryNumber(10), event_index: EntryNumber::ZERO, outcome };
        rig.respond(MAIN, ClientResponse::Reply(header, Bytes::new()));
        let is_unknown =
            |output: &Output| matches!(output, Output::Completed(_, Err(SessionError::Unknown(_))));
        assert!(rig.drain().iter().any(is_unknown), "{outcome:?}");
    }
}

#[test]
fn a_read_server_that_does_not_know_the_session_ends_only_its_link() {
    let mut rig = Rig::with_reader();
    rig.respond(READER, ClientResponse::Ended { session: SESSION, reason: EndReason::Unknown });
    assert!(rig.drain().iter().any(|output| matches!(output, Output::Close(READER))));
    assert_eq!(rig.core.state(), SessionState::Connected);
}
