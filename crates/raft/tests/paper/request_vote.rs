//! Tests the rules in Figure 3.1 for a server that receives `RequestVote`.

use super::*;

#[test]
fn request_vote_1_a_stale_term_is_refused() {
    let mut machine = Machine::follower(5, &[]);
    let said = machine.hear(2, request_vote(4, id(4, 9)));
    assert_eq!(vote(&said), Some(false));
    assert_eq!(machine.raft.term(), Term(5));
}

#[test]
fn request_vote_2_one_vote_per_term_to_an_up_to_date_log() {
    for (last, expected) in [
        (id(2, 2), true),
        (id(2, 3), true),
        (id(3, 1), true),
        (id(2, 1), false),
        (id(1, 9), false), // longer, and of an earlier term
    ] {
        let mut machine = Machine::follower(3, &[1, 2]);
        machine.hear(2, request_vote(4, last));
        assert_eq!(vote(&machine.persist()), Some(expected), "{last:?}");
    }
    let mut machine = Machine::follower(3, &[]);
    machine.hear(2, request_vote(4, EntryId::ZERO));
    machine.persist();
    assert_eq!(
        vote(&machine.hear(3, request_vote(4, id(3, 9)))),
        Some(false),
        "this term's vote belongs to another candidate"
    );
    assert_eq!(
        vote(&machine.hear(2, request_vote(4, EntryId::ZERO))),
        Some(true),
        "the same candidate gets it again"
    );
}
