//! Tests the rules in Figure 3.1 for a server that receives `AppendEntries`.

use super::*;

#[test]
fn append_entries_1_a_stale_term_is_refused() {
    let mut machine = Machine::follower(5, &[1]);
    let said = machine.hear(2, append(4, id(1, 1), vec![entry(4, 2)], 2));
    assert_eq!(append_outcomes(&said), [AppendOutcome::StaleTerm]);
    assert_eq!((machine.terms(), machine.raft.leader()), (vec![1], None));
}

#[test]
fn append_entries_2_without_the_entry_before_it_is_refused_with_a_hint() {
    for (terms, prev, hint) in [
        (&[1, 1][..], id(1, 5), id(1, 2)),   // the log is too short
        (&[1, 1, 3, 3], id(2, 4), id(1, 2)), // a later term: all of its entries are skipped
        (&[1, 1, 1], id(2, 3), id(1, 2)),    // an earlier term
        (&[], id(1, 1), EntryId::ZERO),
    ] {
        let mut machine = Machine::follower(5, terms);
        machine.hear(2, append(5, EntryId::ZERO, vec![], 0));
        let said = machine.hear(2, append(5, prev, vec![], 0));
        assert_eq!(append_outcomes(&said), [AppendOutcome::Mismatch { prev, hint }], "{terms:?} {prev:?}");
    }
}

#[test]
fn append_entries_3_a_conflicting_suffix_goes_and_nothing_else() {
    let mut machine = Machine::follower(3, &[1, 1, 2, 2]);
    machine.hear(2, append(3, id(1, 1), vec![entry(1, 2), entry(3, 3)], 0));
    assert_eq!(machine.terms(), [1, 1, 3]);
    // A late message without a conflict removes no entries.
    machine.hear(2, append(3, id(1, 1), vec![entry(1, 2)], 0));
    machine.hear(2, append(3, EntryId::ZERO, vec![], 0));
    assert_eq!(machine.terms(), [1, 1, 3]);
    let batch = machine.write.as_ref().unwrap().1.clone();
    assert_eq!((batch.truncate_after, batch.entries), (Some(id(1, 2)), vec![entry(3, 3)]));
}

#[test]
fn append_entries_4_new_entries_are_appended_once() {
    let mut machine = Machine::follower(1, &[]);
    for _ in 0..2 {
        machine.hear(2, append(1, EntryId::ZERO, vec![entry(1, 1), entry(1, 2)], 0));
    }
    machine.hear(2, append(1, id(1, 1), vec![entry(1, 2), entry(1, 3)], 0));
    assert_eq!(machine.terms(), [1, 1, 1]);
}

#[test]
fn append_entries_5_commit_is_bounded_by_the_last_new_entry() {
    let mut machine = Machine::follower(1, &[1, 1, 1]);
    machine.hear(2, append(2, id(1, 1), vec![], 3));
    assert_eq!(machine.raft.commit_index(), Index(1), "entries 2 and 3 may differ from the leader's");
    machine.hear(2, append(2, id(1, 1), vec![entry(1, 2)], 1));
    assert_eq!(machine.raft.commit_index(), Index(1), "at most the leader's commit index");
    machine.hear(2, append(2, id(1, 2), vec![entry(2, 3)], u64::MAX));
    assert_eq!((machine.raft.commit_index(), machine.terms()), (Index(3), vec![1, 1, 2]));
}
