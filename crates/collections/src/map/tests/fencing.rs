//! Tests that a map accepts fenced writes only from a lock's latest holder.

use atomix_coordination::DistributedLock;
use atomix_resource::fencing::{FenceRefusal, Fencing, FencingToken};
use atomix_resource::management::{self, Deleted};

use super::*;

fn loopback() -> Loopback {
    Loopback::new(registry())
}

fn registry() -> Registry {
    atomix_coordination::register(register(Registry::new()))
}

/// Creates a lock at this path, in a cluster that has seen a fenced handle and therefore records tokens.
fn lock(session: &Arc<dyn Session>, path: &str) -> DistributedLock {
    let lock = ready(DistributedLock::open(session, path)).unwrap();
    drop(map::<u8>(session).fenced(&granted(&lock)));
    lock
}

/// Gets the lock, and gives it back at once. The token counts until the lock has a later holder.
fn granted(lock: &DistributedLock) -> FencingToken {
    ready(lock.lock()).unwrap().fencing_token()
}

fn out_of_date(guard: &FencingToken, greatest: &FencingToken) -> MapError {
    let token = guard.token;
    let greatest = greatest.token;
    MapError::Fenced(FenceRefusal::OutOfDate { token, greatest })
}

#[test]
fn all_writes_of_a_holder_are_refused_once_the_lock_has_a_later_one() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let adas = map::<u8>(&ada);
    let bobs = map::<u8>(&bob);
    let lock = lock(&ada, "/lock");
    let first = granted(&lock);
    let fenced = adas.fenced(&first);
    assert_eq!(ready(fenced.put("k", &1)), Ok(None));
    let second = granted(&lock);
    // The later holder has not written yet.
    assert_eq!(ready(fenced.put("k", &2)), Err(out_of_date(&first, &second)));
    assert_eq!(ready(bobs.fenced(&second).put("k", &3)), Ok(Some(1)));

    let version = ready(fenced.get_versioned("k")).unwrap().unwrap().version;
    let mut changes = ready(bobs.watch()).unwrap();
    let refused = out_of_date(&first, &second);
    assert!(refused.is_not_done() && !refused.is_unknown());
    assert_eq!(ready(fenced.put("k", &9)), Err(refused.clone()));
    assert_eq!(ready(fenced.put_if_absent("new", &9)), Err(refused.clone()));
    assert_eq!(ready(fenced.replace("k", &9)), Err(refused.clone()));
    assert_eq!(ready(fenced.replace_if("k", version, &9)), Err(refused.clone()));
    assert_eq!(ready(fenced.remove("k")), Err(refused.clone()));
    assert_eq!(ready(fenced.remove_if("k", version)), Err(refused.clone()));
    assert_eq!(ready(fenced.clear()), Err(refused.clone()));
    assert_eq!(ready(adas.entries()), Ok(vec![("k".to_owned(), 3)]));
    assert_eq!(taken(&mut changes), []);

    // The snapshot includes the latest token.
    loopback.snapshot_and_restore(registry());
    assert_eq!(ready(fenced.put("k", &9)), Err(refused));
}

#[test]
fn tokens_are_recorded_from_the_first_fenced_handle_on() {
    let session = loopback().session();
    let map = map::<u8>(&session);
    let [idle, held] = ["/idle", "/held"].map(|path| ready(DistributedLock::open(&session, path)).unwrap());
    let given_back = granted(&idle);
    let guard = ready(held.lock()).unwrap();
    let fenced = map.fenced(&guard);
    drop(guard);
    assert_eq!(ready(fenced.put("k", &1)), Ok(None));
    assert_eq!(ready(map.fenced(&given_back).put("k", &2)), Err(MapError::Fenced(FenceRefusal::NotAToken)));
}

#[test]
fn fenced_writes_have_the_same_effect_as_others() {
    let session = loopback().session();
    let map = map::<u8>(&session);
    let lock = lock(&session, "/lock");
    let fenced = map.fenced(&granted(&lock));
    assert_eq!(ready(fenced.replace("k", &1)), Ok(None));
    assert_eq!(ready(fenced.put_if_absent("k", &1)), Ok(None));
    assert_eq!(ready(fenced.put_if_absent("k", &2)), Ok(Some(1)));
    assert_eq!(ready(fenced.replace("k", &2)), Ok(Some(1)));
    let seen = ready(fenced.get_versioned("k")).unwrap().unwrap();
    let version = ready(fenced.replace_if("k", seen.version, &3)).unwrap().unwrap();
    assert_eq!(ready(fenced.replace_if("k", seen.version, &4)), Ok(None));
    assert_eq!(ready(fenced.remove_if("k", seen.version)), Ok(false));
    assert_eq!(ready(fenced.remove_if("k", version)), Ok(true));
    assert_eq!(ready(fenced.put("k", &5)), Ok(None));
    assert_eq!(ready(fenced.remove("k")), Ok(Some(5)));
    assert_eq!(ready(fenced.put("k", &6)), Ok(None));
    assert_eq!(ready(fenced.clear()), Ok(()));
    assert_eq!(ready(map.len()), Ok(0));
    let longer = "k".repeat(limits::KEY_BYTES);
    assert_eq!(ready(fenced.put(&longer, &1)), Err(MapError::Refused(MapRefusal::KeyTooLong)));
}

#[test]
fn reads_and_writes_without_a_token_are_not_checked() {
    let session = loopback().session();
    let map = map::<u8>(&session);
    let lock = lock(&session, "/lock");
    let (first, second) = (granted(&lock), granted(&lock));
    ready(map.fenced(&second).put("k", &1)).unwrap();
    assert_eq!(ready(map.put("k", &2)), Ok(Some(1)));
    let fenced = map.fenced(&first);
    assert_eq!(ready(fenced.get("k")), Ok(Some(2)));
    assert_eq!(ready(fenced.entries()), Ok(vec![("k".to_owned(), 2)]));
    assert!(ready(fenced.watch()).is_ok());
}

#[test]
fn tokens_of_different_locks_are_not_compared() {
    let session = loopback().session();
    let map = map::<u8>(&session);
    let locks = [lock(&session, "/a"), lock(&session, "/b")];
    let (of_a, of_b) = (granted(&locks[0]), granted(&locks[1]));
    assert_eq!(ready(map.fenced(&of_b).put("k", &1)), Ok(None));
    assert_eq!(ready(map.fenced(&of_a).put("k", &2)), Ok(Some(1)));
}

#[test]
fn tokens_that_were_never_granted_or_whose_lock_was_deleted_are_refused() {
    let session = loopback().session();
    let map = map::<u8>(&session);
    let lock = lock(&session, "/lock");
    let guard = granted(&lock);
    ready(map.fenced(&guard).put("k", &1)).unwrap();
    let ahead = FencingToken { token: Index(guard.token.0 + 1_000), ..guard };
    let refused = MapError::Fenced(FenceRefusal::NotAToken);
    assert_eq!(ready(map.fenced(&ahead).put("k", &2)), Err(refused));

    assert_eq!(ready(management::delete(&session, "/lock", false)), Ok(Deleted::Gone));
    let refused = MapError::Fenced(FenceRefusal::NoSuchLock);
    assert!(refused.is_not_done());
    assert_eq!(ready(map.fenced(&guard).put("k", &2)), Err(refused.clone()));
    // A new lock at the same path does not make the old token valid.
    self::lock(&session, "/lock");
    assert_eq!(ready(map.fenced(&guard).put("k", &2)), Err(refused));
    assert_eq!(ready(map.get("k")), Ok(Some(1)));
}
