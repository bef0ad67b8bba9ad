//! Tests writing and restoring the registry's snapshots (M4).

use super::*;

#[test]
fn golden_bytes_of_a_snapshot() {
    let expected = [
        &[24, 0, 0, 0, 0, 0, 0, 0][..],
        b"\x09instances\x01",
        // Instance, session, resource and sharing. One instance of the ended session has already been
        // removed.
        &[3, 101, 1, 101, 1, 102, 1, 102, 0, 107, 2, 107, 1],
        &[11, 0, 0, 0, 0, 0, 0, 0],
        b"\x06timers\x01",
        &[1, 0, 101],
        &[12, 0, 0, 0, 0, 0, 0, 0],
        b"\x06ending\x01",
        &[1, 2, 1, 101],
        &[12, 0, 0, 0, 0, 0, 0, 0],
        b"\x09resources\x01",
        &[3],
        &[30, 0, 0, 0, 0, 0, 0, 0],
        b"\x08resource\x01\x65\x05/desk\x04desk",
        &[1, 1, 1, 101, 103, 0, 0, 1],
        &[28, 0, 0, 0, 0, 0, 0, 0],
        b"\x08resource\x07\x66\x08/nothing\x07nothing",
        &[26, 0, 0, 0, 0, 0, 0, 0],
        b"\x08resource\x01\x6b\x04/bob\x04desk",
        &[1, 0, 0, 0, 0],
    ]
    .concat();
    let snapshot = furnished().snapshot();
    assert_eq!(snapshot[..], expected);
}

#[test]
fn a_snapshot_restores_an_equal_state_and_a_truncated_one_is_refused() {
    let bare = furnished();
    let snapshot = bare.snapshot();
    let mut restored = bare.restored(snapshot.clone()).unwrap();
    assert_eq!(restored.snapshot(), snapshot);
    let shared = restored.open(ADA, "/nothing", Nothing::KIND, Sharing::Shared);
    assert_eq!(
        shared,
        OpenReply::Opened { instance: InstanceId(102), resource: ResourceId(102) },
        "the resource and its shared instance are found again"
    );
    assert_eq!(restored.snapshot(), snapshot);

    for end in 0..snapshot.len() {
        if let Ok(shorter) = bare.restored(snapshot.slice(..end)) {
            panic!("cut at {end}, read as {:?}", shorter.registry);
        }
    }
    let longer = Bytes::from([&snapshot[..], &[0]].concat());
    assert!(bare.restored(longer).is_err(), "left-over bytes");
}

#[test]
fn a_snapshot_with_inconsistent_parts_is_refused() {
    let bare = furnished();
    let mut rest = bare.snapshot();
    let mut parts = Vec::new();
    while !rest.is_empty() {
        parts.push(codec::take_part(&mut rest).unwrap());
    }
    let (instances, timers) = (0, 1);
    let (desk, nothing) = (parts[4].clone(), parts[5].clone());
    let mut namesake = desk.to_vec();
    namesake[10] = 108;
    let mut nowhere = desk.to_vec();
    nowhere[12] = b'?';
    let check = |why: &str, change: &dyn Fn(&mut Vec<Bytes>)| {
        let mut parts = parts.clone();
        change(&mut parts);
        let mut out = bytes::BytesMut::new();
        parts.iter().for_each(|part| codec::put_part(&mut out, part));
        bare.restored(out.freeze()).map(|bare| bare.registry).map_err(|error| format!("{why}: {error}"))
    };
    let refuse = |why: &str, change: &dyn Fn(&mut Vec<Bytes>)| {
        assert!(check(why, change).is_err(), "{why}");
    };
    check("as it was", &|_| ()).unwrap();
    refuse("a part missing", &|parts| drop(parts.remove(timers)));
    refuse("parts in another order", &|parts| parts.swap(instances, timers));
    refuse("a part of another version", &|parts| parts[timers] = Bytes::from_static(b"\x06timers\x02\x00"));
    refuse("resources in another order", &|parts| parts.swap(4, 5));
    refuse("a resource twice", &|parts| parts[4] = nothing.clone());
    refuse("two resources at one path", &|parts| parts[5] = namesake.clone().into());
    refuse("a resource at no path", &|parts| parts[4] = nowhere.clone().into());
    refuse("more resources than there are", &|parts| parts.push(namesake.clone().into()));
    refuse("fewer resources than there are", &|parts| drop(parts.pop()));
    refuse("two shared instances of one session", &|parts| {
        parts[instances] = Bytes::from_static(b"\x09instances\x01\x02\x66\x01\x66\x00\x67\x01\x66\x00");
    });
}

#[test]
fn a_snapshot_does_not_include_later_changes() {
    let mut bare = furnished();
    let before = bare.snapshot();
    let mut source = bare.registry.snapshot();
    let desk = bare.desk(ADA, "/desk");
    bare.command(ADA, &operation(desk, 1, &[]));
    bare.desk(ADA, "/later");
    assert_eq!(written(&mut *source), before);
    assert_ne!(bare.snapshot(), before);
}

#[test]
fn a_snapshot_of_an_unknown_kind_or_version_is_refused() {
    let snapshot = furnished().snapshot();
    let mut fewer = Registry::new().with::<Desk>();
    let error = fewer.restore(snapshot).unwrap_err();
    assert_eq!(
        error.0,
        "/nothing is a nothing, which this binary doesn't support; start this server with a binary that \
         registers this resource type"
    );
    assert!(Nothing::restore(7, &Bytes::new()).is_ok());
    assert_eq!(
        Nothing::restore(8, &Bytes::new()).unwrap_err().0,
        "nothing uses format version 8, but this binary supports version 7"
    );
}
