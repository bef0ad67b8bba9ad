//! Tests adding and removing ACL rules and access tokens.

use atomix_protocol::codec;
use atomix_testkit::loopback::{Loopback, ready};

use crate::CallError::Refused;
use crate::client::management;
use crate::permissions::*;
use crate::wire::permissions::PermissionRefusal::{BadName, BadPrefix, BadToken, NoManager, TooMany};
use crate::wire::permissions::{Add, hash};
use crate::{Handle, Registry, Resource, ResourceError, Sharing, StateSize, memory};

fn open() -> (Loopback, DistributedPermissions) {
    let cluster = Loopback::new(Registry::new().with::<Permissions>());
    let permissions = ready(DistributedPermissions::open(&cluster.session())).expect("open");
    (cluster, permissions)
}

#[test]
fn rules_always_have_a_manager_and_go_only_on_purpose() {
    let (cluster, permissions) = open();
    assert_eq!(ready(permissions.add("team", &[Right::Manage], "/team")), Err(Refused(NoManager)));
    assert_eq!(
        [(); 2].map(|()| ready(permissions.add("operator", &[Right::Manage], "/"))),
        [Ok(true), Ok(false)]
    );
    assert_eq!(ready(permissions.remove("operator", &Right::ALL, "/")), Err(Refused(NoManager)));
    assert_eq!(
        ready(management::delete(&cluster.session(), PATH, true)),
        Err(ResourceError::InUse(PATH.into()))
    );
    ready(permissions.clear()).expect("done");
    assert_eq!(ready(permissions.list()), Ok(Listing::default()));
    assert_eq!(ready(management::delete(&cluster.session(), PATH, false)), Ok(management::Deleted::Gone));
}

#[test]
fn names_and_prefixes_are_read_as_people_write_them() {
    let (_cluster, permissions) = open();
    ready(permissions.add("operator", &[Right::Manage], "/")).expect("done");
    for (client, prefix, expected) in [
        ("team", "/jobs", Ok(true)),
        ("team", "jobs/", Ok(false)),
        ("team", "/jobs/*", Err(BadPrefix)),
        ("team", "", Err(BadPrefix)),
        ("team", "//", Err(BadPrefix)),
        ("", "/", Err(BadName)),
        ("@host", "/", Err(BadName)),
        ("server/1", "/", Err(BadName)),
    ] {
        assert_eq!(
            ready(permissions.add(client, &[Right::Read], prefix)),
            expected.map_err(Refused),
            "{client} {prefix}"
        );
    }
}

#[test]
fn a_prefix_with_stray_characters_is_never_submitted_but_can_be_removed() {
    let (cluster, permissions) = open();
    ready(permissions.add("operator", &[Right::Manage], "/")).expect("done");
    let unchecked = ready(Handle::<Permissions>::open(&cluster.session(), PATH, &(), Sharing::Shared));
    let unchecked = unchecked.expect("open");
    for prefix in ["/shop\r", "/shop ", " /shop", "/shop /", "\u{feff}/shop", "'/shop'", "\"/shop\""] {
        let rule = Rule::new("team", Right::Read, prefix);
        let before = cluster.applied();
        assert_eq!(ready(permissions.add("team", &[Right::Read], prefix)), Err(Refused(BadPrefix)));
        let both = vec![Rule::new("team", Right::Read, "/fine"), rule.clone()];
        assert_eq!(ready(permissions.add_all(both)), Err(Refused(BadPrefix)), "{prefix:?}");
        assert_eq!(cluster.applied(), before);

        // An older client could add the rule.
        assert_eq!(ready(unchecked.command(&Add { rules: vec![rule] })).expect("done").1, Ok(true));
        assert_eq!(ready(permissions.remove("team", &[Right::Read], prefix)), Ok(true), "{prefix:?}");
    }
    assert_eq!(ready(permissions.add("team", &[Right::Read], "/ada's café/")), Ok(true));
}

// Threat: Errors or logs reveal data.
#[test]
fn a_token_has_one_client_and_is_never_printed() {
    let ((_cluster, permissions), token) = (open(), AccessToken::new("0123456789abcdef"));
    let id = ready(permissions.add_token("team", &token)).expect("done");
    assert_eq!(
        ready(permissions.add_token("team", &AccessToken::new("\u{feff}0123456789abcdef\r\n"))),
        Ok(id)
    );
    assert_eq!(ready(permissions.add_token("other", &token)), Err(Refused(BadToken)));
    assert_eq!(ready(permissions.add_token("other", &AccessToken::new("short"))), Err(Refused(BadToken)));
    assert!(!format!("{token:?} {:?}", ready(permissions.list())).contains(token.expose()));
    assert_eq!(format!("{token:?}"), "AccessToken(..)");
    assert_eq!([id - 1, id + 1].map(|other| ready(permissions.remove_token(other))), [Ok(false), Ok(false)]);
    assert_eq!([(); 2].map(|()| ready(permissions.remove_token(id))), [Ok(true), Ok(false)]);
}

#[test]
fn a_cluster_has_at_most_4096_rules() {
    let (cluster, _permissions) = open();
    let handle = ready(Handle::<Permissions>::open(&cluster.session(), PATH, &(), Sharing::Shared)).unwrap();
    for (count, expected) in [(4_097, Err(TooMany)), (4_096, Ok(true))] {
        let rules = (0..count).map(|number| Rule::new(&format!("{number:04}"), Right::Manage, "/")).collect();
        assert_eq!(ready(handle.command(&Add { rules })).unwrap().1, expected);
    }
}

#[test]
fn a_cluster_has_at_most_4096_tokens() {
    let (_cluster, permissions) = open();
    let add = |number: u32| ready(permissions.add_token("team", &AccessToken::new(&format!("{number:016}"))));
    let ids = Vec::from_iter((0..4_096).map(|number| add(number).unwrap()));
    assert_eq!(add(4_096), Err(Refused(TooMany)));
    assert_eq!(add(0), Ok(ids[0]), "a known token needs no room");
    assert!(ready(permissions.list()).unwrap().tokens.iter().map(|token| token.id).eq(ids));
}

#[test]
fn golden_bytes() {
    let rules = b"\x04\x01a\x01/\x00\x01a\x01/\x01\x01a\x01/\x02\x01a\x01/\x03";
    assert_eq!(
        codec::to_bytes(&Add { rules: Right::ALL.map(|right| Rule::new("a", right, "/")).into() })[..],
        *rules
    );
    let token = AccessToken::new("abc");
    assert_eq!(hash(&token)[..4], [0xba, 0x78, 0x16, 0xbf]);
    let state: Permissions =
        codec::from_bytes(&[rules, &[1][..], &hash(&token), b"\x07\x01a\x09"].concat()).expect("a state");
    assert_eq!((state.rules_of("a").len(), state.client_of(&token), state.changed.0), (4, Some("a"), 9));
    let size = StateSize::new(5, 5 * 64).with_memory(5 * (64 + memory::REQUEST));
    assert_eq!(Permissions::HOOKS.state_size.unwrap()(&state), size);
}
