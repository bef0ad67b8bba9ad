//! Tests how a handle orders commands, opens existing resources and reports errors.

use super::*;

#[test]
fn commands_take_effect_in_the_order_of_calls_not_of_polls() {
    let session = Loopback::new(registry()).session();
    let desk = open_desk(&session, "/desk");
    let (first, second) = (desk.command(&Sit), desk.command(&Sit));
    drop(desk.command(&Sit));
    let second = ready(second).unwrap();
    let first = ready(first).unwrap();
    assert!(first.1 && !second.1);
    assert_eq!(second.0, first.0.next());
    assert_eq!(look(&desk).waiting.len(), 2, "the command of a dropped future takes effect");
    desk.command_detached(&Sit);
    assert_eq!(look(&desk).waiting.len(), 3);
}

#[test]
fn an_existing_resource_keeps_its_configuration() {
    let session = Loopback::new(registry()).session();
    let open = |seats| ready(Handle::<Desk>::open(&session, "/desk", &seats, Sharing::Own));
    assert_eq!(open(Some(0)).unwrap_err(), ResourceError::BadConfiguration("/desk".into()));
    assert_eq!(look(&open(Some(4)).unwrap()).seats, 4);
    assert_eq!(look(&open(Some(2)).unwrap()).seats, 4);
    assert_eq!(look(&open(Some(0)).unwrap()).seats, 4);
}

#[test]
fn errors_tell_whether_the_operation_was_done() {
    let loopback = Loopback::new(registry());
    let session = loopback.session();
    let desk = open_desk(&session, "/desk");
    let wrong = ready(Handle::<Nothing>::open(&session, "/desk", &(), Sharing::Shared)).unwrap_err();
    assert_eq!(wrong.to_string(), "/desk is a desk, not a nothing");
    assert!(wrong.is_not_done() && !wrong.is_unknown());

    let bad = ready(Handle::<Desk>::open(&session, "/desk/", &None, Sharing::Shared)).unwrap_err();
    assert_eq!(bad, ResourceError::BadPath("/desk/".into()));

    assert_eq!(ready(desk.command(&Shy(true))).unwrap_err(), ResourceError::Unencodable);
    assert!(ready(desk.command(&Shy(false))).is_ok());

    let unknown = ResourceError::Unknown("link lost".into());
    assert!(unknown.is_unknown() && !unknown.is_not_done());

    let path = "/".to_owned() + &"x".repeat(limits::COMMAND_BYTES);
    let large = ready(Handle::<Desk>::open(&session, &path, &None, Sharing::Shared)).unwrap_err();
    assert!(matches!(&large, ResourceError::BadPath(_)) && large.is_not_done(), "{large}");

    loopback.expire(session.id());
    assert_eq!(session.state(), SessionState::Expired);
    let ended = ready(desk.command(&Sit)).unwrap_err();
    assert_eq!(ended, ResourceError::NotDone(NotDone::SessionEnded));
}

#[test]
fn operations_that_the_servers_do_not_know_are_reported() {
    /// The desk of an older version, which has fewer operations.
    #[derive(Clone, Serialize, Deserialize)]
    struct OldDesk(u8);
    operations! {
        /// The operations of the older version.
        struct OldOperations;
        commands {}
        queries { 32: OldLook -> u8 }
    }
    #[derive(Serialize, Deserialize)]
    struct OldLook(u8);
    impl Resource for OldDesk {
        const KIND: &'static str = Desk::KIND;
        type Operations = OldOperations;
        type Configuration = ();
        type Event = NoEvent;
        fn create((): ()) -> Result<Self, BadConfiguration> {
            Ok(OldDesk(1))
        }
    }
    impl Answer<OldLook> for OldDesk {
        fn answer(&self, _: &QueryContext, _: OldLook) -> u8 {
            self.0
        }
    }
    let session = Loopback::new(Registry::new().with::<OldDesk>()).session();
    let desk = ready(Handle::<Desk>::open(&session, "/desk", &None, Sharing::Shared));
    assert_eq!(desk.unwrap_err(), ResourceError::BadConfiguration("/desk".into()));
    let _ = ready(Handle::<OldDesk>::open(&session, "/desk", &(), Sharing::Shared)).unwrap();
    let desk = open_desk(&session, "/desk");
    let not_understood = |operation| ResourceError::NotUnderstood { kind: "desk", operation };
    assert_eq!(ready(desk.command(&Sit)).unwrap_err(), not_understood(1));
    let look = ready(desk.query(&Look, Consistency::Linearizable));
    assert_eq!(look.unwrap_err(), not_understood(32));
}
