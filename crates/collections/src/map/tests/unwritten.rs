//! Tests of removing maps that were never written, including with older clients and servers.

use std::sync::Arc;

use atomix_protocol::envelope::{Envelope, OpenResource};
use atomix_resource::management::{delete, exists};
use atomix_resource::permissions::{DistributedPermissions, Permissions, Right};
use atomix_resource::{Bytes, Registry, ResourceError, Session, Sharing};
use atomix_testkit::loopback::{Loopback, ready};

use crate::register::loopback;
use crate::{DistributedMap, MapError, register};

fn open(session: &Arc<dyn Session>) -> DistributedMap<u8, u8> {
    ready(DistributedMap::open(session, "/map")).unwrap()
}

/// Opens the map as a client of an earlier version does.
fn open_unmarked(session: &Arc<dyn Session>) {
    let (path, kind) = ("/map".into(), "std/map".into());
    let open = OpenResource { path, kind, configuration: Bytes::new(), sharing: Sharing::Shared };
    ready(session.submit(Envelope::Open(open).encode(), &mut |_| ())).unwrap();
}

fn is_there(loopback: &Loopback) -> bool {
    loopback.settle();
    loopback.snapshot_and_restore(register(Registry::new()));
    ready(exists(&loopback.session(), "/map")).unwrap().is_some()
}

#[test]
fn an_unwritten_map_goes_with_its_session_and_its_handles_go_on() {
    let loopback = loopback();
    let client = loopback.recovering();
    let session: Arc<dyn Session> = client.clone();
    let (map, second) = (open(&session), open(&session));
    for _ in 0..2 {
        loopback.expire(client.id());
        assert!(!is_there(&loopback));
        loopback.recover(&client);
        assert_eq!((ready(map.get(&0)), ready(second.get(&0))), (Ok(None), Ok(None)));
    }
    loopback.expire(client.id());
    ready(open(&loopback.session()).put(&0, &1)).unwrap();
    loopback.recover(&client);
    assert_eq!(ready(map.get(&0)), Ok(Some(1)), "another client has created it meanwhile");
}

#[test]
fn a_handle_does_not_bring_back_an_unwritten_map_that_was_deleted() {
    let loopback = loopback();
    let client = loopback.recovering();
    let map = open(&(client.clone() as Arc<dyn Session>));
    ready(delete(&loopback.session(), "/map", false)).unwrap();
    for _ in 0..2 {
        loopback.expire(client.id());
        assert!(!is_there(&loopback));
        loopback.recover(&client);
        assert_eq!(ready(map.put(&0, &0)), Err(MapError::Resource(ResourceError::Deleted)));
    }
}

#[test]
fn a_map_stays_once_an_earlier_client_has_opened_it() {
    for is_first in [true, false] {
        let loopback = loopback();
        let (earlier, present) = (loopback.session(), loopback.session());
        let first = (!is_first).then(|| open(&present));
        open_unmarked(&earlier);
        loopback.expire(earlier.id());
        drop((first, open(&present)));
        assert!(is_there(&loopback));
    }
}

#[test]
fn a_map_stays_for_a_client_that_may_only_read_it() {
    let session = Loopback::new(register(Registry::new()).with::<Permissions>()).session();
    let rules = ready(DistributedPermissions::open(&session)).unwrap();
    ready(rules.add("operator", &Right::ALL, "/")).unwrap();
    ready(rules.add("dashboard", &[Right::Read], "/public")).unwrap();
    for (path, stays) in [("/public/map", true), ("/private/map", false)] {
        drop(ready(DistributedMap::<u8, u8>::open(&session, path)).unwrap());
        assert_eq!(ready(exists(&session, path)).unwrap().is_some(), stays, "{path}");
    }
}

#[test]
fn earlier_servers_keep_a_map_and_its_handles() {
    let loopback = Loopback::new(register(Registry::new()).as_of("(unwritten)", 0));
    let client = loopback.recovering();
    let map = open(&(client.clone() as Arc<dyn Session>));
    loopback.expire(client.id());
    assert!(!loopback.snapshot().windows(10).any(|bytes| bytes == b"\x09unwritten"));
    loopback.recover(&client);
    assert_eq!(ready(map.get(&0)), Ok(None));
    drop(map);
    assert!(is_there(&loopback));
}

/// Returns how many instances a snapshot has, and whether it lists kinds of deleted resources.
fn left_at_the_servers(loopback: &Loopback) -> (u8, bool) {
    let snapshot = loopback.snapshot_and_restore(register(Registry::new()));
    let behind = |head: &[u8]| Some(snapshot.windows(head.len()).position(|at| at == head)? + head.len());
    let instances = behind(b"\x09instances\x01").expect("each snapshot has this part");
    let kinds = behind(b"\x0ddeleted kinds\x01");
    if let Some(kinds) = kinds {
        assert_eq!(snapshot[kinds..][..10], *b"\x01\x03\x07std/map", "one resource, its id and its kind");
    }
    (snapshot[instances], kinds.is_some())
}

#[test]
fn the_instances_of_a_deleted_map_go_with_their_last_handles() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let first = open(&ada);
    let second = open(&ada);
    let other = open(&bob);
    ready(delete(&bob, "/map", false)).unwrap();
    drop(first);
    assert_eq!(left_at_the_servers(&loopback), (2, true));
    assert_eq!(ready(second.put(&0, &0)), Err(MapError::Resource(ResourceError::Deleted)));
    drop(second);
    assert_eq!(left_at_the_servers(&loopback), (1, true));
    drop(other);
    assert_eq!(left_at_the_servers(&loopback), (0, false));
}

#[test]
fn before_the_announcement_the_instances_of_a_deleted_map_stay_as_at_earlier_servers() {
    let loopback = loopback();
    let session = loopback.session();
    open_unmarked(&session);
    let map = open(&loopback.session());
    ready(delete(&session, "/map", false)).unwrap();
    drop(map);
    assert_eq!(left_at_the_servers(&loopback), (2, false));
}
