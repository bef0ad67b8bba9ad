//! Tests writes that carry a lock's fencing token, and guards for custom resources.

use std::sync::Arc;

use crate::desk::{Desk, Look, Note, Sit, handle, registry};
use atomix_resource::fencing::{FenceRefusal, Fenced, FencingToken};
use atomix_resource::management::delete;
use atomix_resource::{Consistency, Handle, Index, ResourceId, Session};
use atomix_testkit::loopback::{Loopback, ready};

fn note(guarded: &Handle<Desk>, lock: ResourceId, token: Index) -> Result<u64, FenceRefusal> {
    let token = FencingToken { lock, token };
    ready(guarded.command(&Fenced { token, operation: Note })).expect("an answer").1
}

fn notes(guarded: &Handle<Desk>) -> u64 {
    ready(guarded.query(&Look, Consistency::Linearizable)).expect("an answer").1.0
}

#[test]
fn a_token_is_accepted_until_a_greater_one_was_used() {
    let loopback = Loopback::new(registry());
    let session = loopback.session();
    let (guarded, lock, other) =
        (handle(&session, "/guarded"), handle(&session, "/lock"), handle(&session, "/other"));
    let (first, _) = ready(lock.command(&Sit)).unwrap();
    let (second, _) = ready(lock.command(&Sit)).unwrap();
    let (elsewhere, _) = ready(other.command(&Sit)).unwrap();
    assert_eq!(note(&guarded, lock.resource(), first), Ok(1));
    assert_eq!(note(&guarded, lock.resource(), first), Ok(2));
    assert_eq!(note(&guarded, lock.resource(), second), Ok(3));
    loopback.snapshot_and_restore(registry());
    let refusal = FenceRefusal::OutOfDate { token: first, greatest: second };
    assert_eq!(note(&guarded, lock.resource(), first), Err(refusal));
    // Tokens of another lock are separate. Commands without a token are not checked.
    assert_eq!(note(&guarded, other.resource(), elsewhere), Ok(4));
    assert_eq!(ready(guarded.command(&Note)).unwrap().1, 5);
    assert_eq!(notes(&guarded), 5);
}

#[test]
fn tokens_that_no_lock_has_granted_are_refused() {
    let session = Loopback::new(registry()).session();
    let (guarded, lock) = (handle(&session, "/guarded"), handle(&session, "/lock"));
    for token in [0, lock.resource().0, u64::MAX] {
        assert_eq!(note(&guarded, lock.resource(), Index(token)), Err(FenceRefusal::NotAToken));
    }
    assert_eq!(note(&guarded, ResourceId(u64::MAX), Index(3)), Err(FenceRefusal::NoSuchLock));
    // The refused tokens must not make valid ones out of date.
    let (token, _) = ready(lock.command(&Sit)).unwrap();
    assert_eq!(note(&guarded, lock.resource(), token), Ok(1));
    assert_eq!(notes(&guarded), 1);
}

#[test]
fn m1_tokens_of_a_deleted_lock_are_refused_even_if_its_path_has_a_new_lock() {
    let session = Loopback::new(registry()).session();
    let (guarded, lock) = (handle(&session, "/guarded"), handle(&session, "/lock"));
    let (token, _) = ready(lock.command(&Sit)).unwrap();
    assert_eq!(note(&guarded, lock.resource(), token), Ok(1));
    ready(lock.command(&crate::desk::Leave)).unwrap();
    ready(delete(&session, "/lock", false)).unwrap();
    handle(&session, "/lock");
    assert_eq!(note(&guarded, lock.resource(), token), Err(FenceRefusal::NoSuchLock));
    assert_eq!(notes(&guarded), 1);
}

#[test]
fn a_handle_holds_back_a_recovery_under_its_path_and_the_line_of_the_caller() {
    let loopback = Loopback::new(registry());
    assert!(handle(&loopback.session(), "/desk").hold_back_recovery().is_none(), "it does not recover");
    let client = loopback.recovering();
    let guard = handle(&(client.clone() as Arc<dyn Session>), "/desk").hold_back_recovery();
    let names = client.guard_names().expect("the client has a guard");
    assert!(names.contains("/desk") && names.contains(file!()), "{names}");
    drop(guard);
    assert!(!client.holds_guards());
}
