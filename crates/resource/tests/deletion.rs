//! Tests deleting resources and looking them up by path (M1, L3).

use std::sync::Arc;

use crate::desk::{Desk, Leave, Look, Sit, handle, registry};
use atomix_resource::management::{Deleted, delete, exists};
use atomix_resource::{Consistency, ResourceError, Session, Sharing};
use atomix_testkit::loopback::{Loopback, ready};

fn pair() -> (Loopback, Arc<dyn Session>, Arc<dyn Session>) {
    let loopback = Loopback::new(registry());
    let (ada, bob) = (loopback.session(), loopback.session());
    (loopback, ada, bob)
}

#[test]
fn exists_returns_the_kind() {
    let (_, ada, bob) = pair();
    assert_eq!(ready(exists(&ada, "/desk")), Ok(None));
    handle(&ada, "/desk");
    assert_eq!(ready(exists(&bob, "/desk")), Ok(Some("test/desk".into())));
    assert_eq!(ready(exists(&bob, "desk")), Ok(Some("test/desk".into())), "the slash may be missing");
    assert_eq!(ready(exists(&bob, "/desk/")), Err(ResourceError::BadPath("/desk/".into())));
}

#[test]
fn m1_handles_of_a_deleted_resource_never_reach_a_new_one_at_its_path() {
    let (_, ada, bob) = pair();
    let old = handle(&ada, "/desk");
    assert_eq!(ready(delete(&bob, "/desk", false)), Ok(Deleted::Gone));
    assert_eq!(ready(delete(&bob, "/desk", false)), Ok(Deleted::NotThere));
    assert_eq!(ready(exists(&ada, "/desk")), Ok(None));
    assert_eq!(ready(old.command(&Sit)), Err(ResourceError::Deleted));

    let new = handle(&bob, "/desk");
    assert_ne!(new.resource(), old.resource());
    assert_eq!(ready(old.command(&Sit)), Err(ResourceError::Deleted));
    assert_eq!(ready(old.query(&Look, Consistency::Linearizable)), Err(ResourceError::Deleted));
    assert_eq!(ready(new.query(&Look, Consistency::Linearizable)).unwrap().1, (0, 0));
    // If the same session opens the path again, it gets the new resource.
    assert_eq!(handle(&ada, "/desk").resource(), new.resource());
}

#[test]
fn instances_of_deleted_resources_are_removed_with_their_session() {
    let (loopback, ada, bob) = pair();
    for number in 0..300 {
        handle(&ada, &format!("/desk-{number}"));
        ready(delete(&bob, &format!("/desk-{number}"), false)).unwrap();
    }
    handle(&ada, "/last");
    loopback.close(ada.id());
    loopback.settle();
    assert!(!loopback.is_cleaning());
    let fresh = Loopback::new(registry());
    let _sessions = (fresh.session(), fresh.session());
    ready(delete(&bob, "/last", false)).unwrap();
    // The snapshot is about as small as that of an empty registry.
    let left = loopback.snapshot_and_restore(registry());
    assert!(left.len() < fresh.snapshot_and_restore(registry()).len() + 100, "{} bytes", left.len());
}

#[test]
fn l3_a_resource_in_use_is_deleted_only_with_force() {
    let (_, ada, bob) = pair();
    let desk = handle(&ada, "/desk");
    assert!(ready(desk.command(&Sit)).unwrap().1);
    assert_eq!(ready(delete(&bob, "/desk", false)), Err(ResourceError::InUse("/desk".into())));
    assert_eq!(ready(delete(&bob, "/desk", true)), Ok(Deleted::Revoking));
    // The desk exists until its holder lets go, and grants no more seats.
    assert_eq!(ready(exists(&bob, "/desk")), Ok(Some("test/desk".into())));
    assert!(!ready(handle(&bob, "/desk").command(&Sit)).unwrap().1);
    assert_eq!(ready(delete(&bob, "/desk", true)), Ok(Deleted::Revoking));
    ready(desk.command(&Leave)).unwrap();
    assert_eq!(ready(exists(&bob, "/desk")), Ok(None));
    assert_eq!(ready(desk.command(&Sit)), Err(ResourceError::Deleted));
}

#[test]
fn l3_a_forced_deletion_completes_when_the_holders_session_ends() {
    let (loopback, ada, bob) = pair();
    let desk = handle(&ada, "/desk");
    ready(desk.command(&Sit)).unwrap();
    assert_eq!(ready(delete(&bob, "/desk", true)), Ok(Deleted::Revoking));
    loopback.snapshot_and_restore(registry());
    loopback.expire(ada.id());
    loopback.settle();
    assert_eq!(ready(exists(&bob, "/desk")), Ok(None));
    assert_eq!(handle(&bob, "/desk").path(), "/desk");
    loopback.snapshot_and_restore(registry());
}

#[test]
fn timers_of_a_deleted_resource_have_no_effect() {
    let (loopback, ada, bob) = pair();
    let desk = handle(&ada, "/desk");
    ready(desk.command(&crate::desk::Remind(50))).unwrap();
    ready(delete(&bob, "/desk", false)).unwrap();
    handle(&bob, "/desk");
    loopback.snapshot_and_restore(registry());
    loopback.advance(std::time::Duration::from_secs(1));
    let new = handle(&bob, "/desk");
    assert_eq!(ready(new.query(&Look, Consistency::Linearizable)).unwrap().1, (0, 0));
}

#[test]
fn own_instances_of_a_deleted_resource_stay_deleted() {
    let (_, ada, _) = pair();
    let open = || ready(atomix_resource::Handle::<Desk>::open(&ada, "/desk", &(), Sharing::Own)).unwrap();
    let (first, second) = (open(), open());
    assert_ne!(first.instance(), second.instance());
    ready(delete(&ada, "/desk", false)).unwrap();
    let third = open();
    assert_eq!(ready(first.command(&Sit)), Err(ResourceError::Deleted));
    assert_eq!(ready(second.command(&Sit)), Err(ResourceError::Deleted));
    assert!(ready(third.command(&Sit)).unwrap().1);
}
