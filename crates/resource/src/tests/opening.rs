//! Tests opening resources (M1).

use super::*;

#[test]
fn opening_with_a_bad_path_kind_or_configuration_is_refused() {
    let mut bare = Bare::new();
    let before = bare.snapshot();
    assert_eq!(bare.open(ADA, "desk", Desk::KIND, Sharing::Own), OpenReply::BadPath);
    assert_eq!(bare.open(ADA, "/desk", "sofa", Sharing::Own), OpenReply::UnknownKind);
    for configuration in [&[1u8, 0][..], &[1], &[1, 5, 5], &[2]] {
        let open = OpenResource {
            path: "/desk".into(),
            kind: Desk::KIND.into(),
            configuration: Bytes::copy_from_slice(configuration),
            sharing: Sharing::Own,
        };
        let reply = bare.command(ADA, &Envelope::Open(open).encode());
        assert_eq!(codec::from_bytes(&reply), Ok(OpenReply::BadConfiguration), "{configuration:?}");
    }
    assert_eq!(bare.snapshot(), before, "a refused opening changes nothing");

    bare.desk(ADA, "/desk");
    let before = bare.snapshot();
    let wrong = OpenReply::WrongKind(Desk::KIND.into());
    assert_eq!(bare.open(ADA, "/desk", Nothing::KIND, Sharing::Own), wrong);
    assert_eq!(bare.snapshot(), before);
}

#[test]
fn a_session_has_one_shared_instance_and_own_instances_are_always_new() {
    let mut bare = Bare::new();
    let own = bare.opened(ADA, "/desk", Sharing::Own);
    assert_eq!(own.0, bare.index.0, "the id of an instance is the index at which it was opened");
    let shared = bare.opened(ADA, "/desk", Sharing::Shared);
    assert_ne!(shared, own, "a shared instance is never an own one");
    assert_eq!(bare.opened(ADA, "/desk", Sharing::Shared), shared);
    let another = bare.opened(ADA, "/desk", Sharing::Own);
    assert!(another != own && another != shared);
    assert_ne!(bare.opened(BOB, "/desk", Sharing::Shared), shared);
    assert_ne!(bare.opened(ADA, "/other", Sharing::Shared), shared);
    assert_eq!(status(&bare.query(ADA, &operation(own, 32, &[]))), OperationStatus::Ok);
    assert_eq!(status(&bare.query(ADA, &operation(shared, 32, &[]))), OperationStatus::Ok);
}

#[test]
fn kinds_are_reported_with_their_highest_operation() {
    let kinds = registry().kinds();
    let kinds: Vec<_> = kinds.iter().map(|level| (level.kind.as_str(), level.level)).collect();
    assert_eq!(kinds, [("desk", 32), ("nothing", 1)]);
}

#[test]
#[should_panic(expected = "two resource types are named \"desk\"")]
fn registering_a_kind_twice_panics() {
    let _ = registry().with::<Desk>();
}
