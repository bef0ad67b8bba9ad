//! Tests of how a map behaves when its client recovers with a new session (S14).

use atomix_resource::fencing::{Fencing, FencingToken};
use atomix_resource::management::{self, Deleted};
use atomix_session::RecoveringSession;

use super::*;

/// A map that its client opened, and the client.
fn opened(loopback: &Loopback) -> (Arc<RecoveringSession>, DistributedMap<String, u64>) {
    let client = loopback.recovering();
    let session: Arc<dyn Session> = client.clone();
    let map = ready(DistributedMap::open(&session, "/map")).unwrap();
    (client, map)
}

fn not_done<T>(reason: NotDone) -> Result<T, MapError> {
    Err(MapError::Resource(ResourceError::NotDone(reason)))
}

#[test]
fn s14_a_map_goes_on_in_each_later_session() {
    let loopback = loopback();
    let (client, map) = opened(&loopback);
    for round in 0..3 {
        ready(map.put("key", &round)).unwrap();
        let mut changes = ready(map.watch()).unwrap();
        loopback.expire(client.id());
        assert_eq!(ready(map.put("key", &9)), not_done(NotDone::Recovering));
        assert_eq!(ready(changes.next()), Err(WatchEnd::SessionEnded));
        loopback.recover(&client);
        assert_eq!(ready(map.get("key")), Ok(Some(round)));
        let mut changes = ready(map.watch()).unwrap();
        ready(map.put("key", &9)).unwrap();
        assert!(matches!(ready(changes.next()), Ok(MapChange::Updated { new, .. }) if new.value == 9));
    }
}

#[test]
fn s14_a_handle_never_reaches_a_later_map_at_its_path() {
    [true, false].into_iter().for_each(never_reaches_a_later_map);
}

fn never_reaches_a_later_map(is_written_before_the_opening: bool) {
    let loopback = loopback();
    let other = loopback.session();
    let first: DistributedMap<String, u64> = ready(DistributedMap::open(&other, "/map")).unwrap();
    if is_written_before_the_opening {
        ready(first.put("key", &0)).unwrap();
    }
    let (client, map) = opened(&loopback);
    ready(map.put("key", &0)).unwrap();
    loopback.expire(client.id());
    assert!(matches!(ready(management::delete(&other, "/map", false)), Ok(Deleted::Gone)));
    let later: DistributedMap<String, u64> = ready(DistributedMap::open(&other, "/map")).unwrap();
    ready(later.put("key", &1)).unwrap();
    for _ in 0..2 {
        loopback.recover(&client);
        assert_eq!(ready(map.put("key", &2)), Err(MapError::Resource(ResourceError::Deleted)));
        loopback.expire(client.id());
    }
    loopback.recover(&client);
    let session: Arc<dyn Session> = client.clone();
    let again: DistributedMap<String, u64> = ready(DistributedMap::open(&session, "/map")).unwrap();
    assert_eq!(ready(again.get("key")), Ok(Some(1)));
}

#[test]
fn s14_a_fenced_map_ends_with_its_session() {
    struct Guard(FencingToken);
    impl Fencing for Guard {
        fn fencing_token(&self) -> FencingToken {
            self.0
        }
    }
    let loopback = loopback();
    let (client, map) = opened(&loopback);
    let lock = ready(Handle::<MapState>::open(&loopback.session(), "/lock", &(), Sharing::Shared)).unwrap();
    let fenced = map.fenced(&Guard(FencingToken { lock: lock.resource(), token: Index(1 << 20) }));
    loopback.expire(client.id());
    loopback.recover(&client);
    assert_eq!(ready(fenced.put("key", &1)), not_done(NotDone::SessionEnded));
    assert_eq!(ready(map.get("key")), Ok(None));
}
