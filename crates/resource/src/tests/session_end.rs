//! Tests how resources are cleaned up after a session ends (S9).

use super::*;

#[test]
fn an_ended_session_is_cleaned_up_in_slices_and_others_are_not_affected() {
    let mut bare = Bare::new();
    let theirs: Vec<_> = (0..5).map(|n| bare.desk(BOB, &format!("/desk-{n}"))).collect();
    let instances: Vec<_> = (0..500).map(|n| bare.desk(ADA, &format!("/desk-{}", n % 5))).collect();
    let mut slices = 1;
    while bare.end(ADA) == Slice::More {
        slices += 1;
        assert!(slices < 100);
    }
    assert!(slices >= 4, "500 instances in {slices} slices");
    for instance in &theirs {
        let goodbyes = desk(&bare, BOB, *instance).goodbyes;
        assert_eq!(goodbyes, 1, "each resource completes the clean-up once");
    }
    for instance in instances {
        let reply = bare.command(ADA, &operation(instance, 1, &[]));
        assert_eq!(status(&reply), OperationStatus::UnknownInstance);
    }
    assert_eq!(status(&bare.command(BOB, &operation(theirs[3], 1, &[]))), OperationStatus::Ok);
    assert_eq!(bare.end(SessionId(99)), Slice::Done, "a session that never opened anything");
}

#[test]
fn nothing_is_granted_to_an_ended_session_before_its_clean_up() {
    let mut bare = Bare::new();
    // Bob also has a seat at the first desk. It is cleaned up first, so the second desk is not called at
    // once.
    let first = bare.desk(BOB, "/first");
    let ada = bare.desk(ADA, "/second");
    let bob = bare.desk(BOB, "/second");
    for (session, instance) in [(BOB, first), (ADA, ada), (BOB, bob), (ADA, ada)] {
        bare.command(session, &operation(instance, 1, &[]));
    }
    assert_eq!(bare.end(BOB), Slice::More);
    assert_eq!(desk(&bare, ADA, ada).waiting.len(), 2, "the second desk was not called yet");
    assert_eq!(bare.end(ADA), Slice::More);
    let second = desk(&bare, ADA, ada);
    assert!(second.seated.is_empty(), "the seat went to an ended session: {second:?}");
}

#[test]
fn a_clean_up_continues_after_a_snapshot_is_restored() {
    let mut bare = Bare::new();
    for n in 0..300 {
        let instance = bare.desk(ADA, &format!("/desk-{}", n % 3));
        bare.command(ADA, &operation(instance, 1, &[]));
    }
    loop {
        let mut other = bare.restored(bare.snapshot()).unwrap();
        let slice = bare.end(ADA);
        let restored_slice = other.end(ADA);
        assert_eq!(slice, restored_slice);
        assert_eq!(bare.snapshot(), other.snapshot());
        if slice == Slice::Done {
            break;
        }
    }
}
