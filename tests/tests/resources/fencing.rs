//! Checks that fenced writes are validated against the resource that issued the token, for every resource
//! type that issues tokens and every one that accepts them.

use std::sync::Arc;

use atomix::coordination::legacy::lock::LockState;
use atomix::resource::fencing::{Fenced, Fences, Guarded};
use atomix::resource::grant::{GrantEvent, Granting, Grants, Permits, Requests, Verdict, Wait};
use atomix::resource::prelude::*;
use atomix::resource::{
    Apply, Handle, Resource, ResourceHandle, Sequence, Sharing, management, open, operations, serve_grants,
};
use atomix::*;
use atomix_testkit::loopback::{Loopback, ready, started};
use serde::{Deserialize, Serialize};

/// A resource that `#[resource]` writes. It knows nothing of fencing.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Visits(u64);

#[resource(kind = "test/visits", handle = DistributedVisits)]
impl Visits {
    #[command(1)]
    fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }

    /// Grants a token, and tells the registry.
    #[command(2)]
    fn grant(&mut self, cx: &mut CommandContext<'_>) -> (u64, u64) {
        (cx.resource().0, cx.grant_token().0)
    }

    #[command(3)]
    fn reject(&mut self, reason: String) -> Result<(), String> {
        Err(reason)
    }

    /// In a transaction, this query's condition has the same name as the one for guards.
    #[query(4)]
    fn held(&self) -> bool {
        false
    }
}

/// A resource with two permits, and with a command that has a fenced form.
#[derive(Clone, Serialize, Deserialize)]
pub struct Pool {
    grants: Grants<Permits>,
    fences: Fences,
}

operations! {
    /// The operations of a pool.
    pub struct PoolOperations;
    commands { 1: Take() -> Verdict<()>, 2: Leave(request: Sequence) -> bool, 3: Touch() -> () }
    queries {}
    fenced { 4: Touch }
    encoding { SelfDescribing }
}

impl Resource for Pool {
    const KIND: &'static str = "test/pool";
    type Operations = PoolOperations;
    type Configuration = ();
    type Event = GrantEvent<()>;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Pool { grants: Grants::new(Permits::new(2)), fences: Fences::default() })
    }

    serve_grants!(grants);
}

impl Apply<Take> for Pool {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Take) -> Verdict<()> {
        let request = cx.caller();
        self.grants.request(cx, request, 1, Wait::No)
    }
}

impl Apply<Leave> for Pool {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Leave { request }: Leave) -> bool {
        let request = Caller { sequence: request, ..cx.caller() };
        self.grants.leave(cx, request)
    }
}

impl Apply<Touch> for Pool {
    fn apply(&mut self, _: &mut CommandContext<'_>, _: Touch) {}
}

impl Guarded for Pool {
    fn fences(&mut self) -> &mut Fences {
        &mut self.fences
    }
}

impl Granting for Pool {
    type Grant = ();
    type Leave = Leave;

    fn told(event: GrantEvent<()>) -> Option<GrantEvent<()>> {
        Some(event)
    }
}

fn registry() -> Registry {
    let all = variables::register(coordination::register(collections::register(Registry::new())));
    all.with::<Visits>().with::<Pool>()
}

/// The registry of servers whose fenced commands do not ask locks.
fn earlier_registry() -> Registry {
    registry().as_of("(fencing)", 0)
}

fn opened<H: ResourceHandle>(session: &Arc<dyn Session>, path: &str) -> H {
    ready(open(session, path, &Default::default(), Sharing::Shared)).expect("it opens")
}

fn handle<R: Resource<Configuration = ()>>(session: &Arc<dyn Session>, path: &str) -> Handle<R> {
    ready(Handle::open(session, path, &(), Sharing::Shared)).expect("it opens")
}

type Written = Result<(), FenceRefusal>;

fn of_map<T>(call: impl Future<Output = Result<T, MapError>>) -> Written {
    ready(call).map(drop).map_err(|error| match recognized(error) {
        MapError::Fenced(refusal) => refusal,
        other => panic!("{other}"),
    })
}

/// Asserts that `error` counts as fenced after `?`, and returns it.
#[track_caller]
fn recognized<E: Into<Error> + Clone>(error: E) -> E {
    let converted: Error = error.clone().into();
    assert!(converted.is_fenced(), "{converted}");
    error
}

fn of_any<T>(call: impl Future<Output = Result<T, impl Into<Error>>>) -> Written {
    ready(call).map(drop).map_err(|error| match recognized::<Error>(error.into()) {
        Error::Resource(ResourceError::Fenced(refusal)) => refusal,
        other => panic!("{other}"),
    })
}

/// Writes each resource that earlier servers can guard too.
fn write_released(session: &Arc<dyn Session>, token: FencingToken) -> Vec<Written> {
    let map = opened::<DistributedMap<u8, u8>>(session, "/map").fenced(&token);
    let legacy = DistributedMap::<u8, u8>::from_legacy(handle(session, "/legacy")).fenced(&token);
    let value = opened::<DistributedValue<u8>>(session, "/value").fenced(&token);
    vec![
        of_map(map.put(&1, &1)),
        of_map(map.update(&1, |_| Some(2))),
        of_map(map.remove_range(..)),
        of_map(map.clear()),
        of_map(legacy.put(&1, &1)),
        of_map(legacy.remove(&1)),
        of_map(opened::<DistributedSet<u8>>(session, "/set").fenced(&token).add(&1)),
        of_map(opened::<DistributedMultiMap<u8, u8>>(session, "/multimap").fenced(&token).put(&1, &1)),
        ready(value.set(&1)).map_err(|error| match recognized(error) {
            ValueError::Fenced(refusal) => refusal,
            other => panic!("{other}"),
        }),
        ready(handle::<Pool>(session, "/own").command_fenced(&token, Touch {})).expect("a reply").1,
    ]
}

/// Writes each resource, and expects the same result of all.
#[track_caller]
fn check(session: &Arc<dyn Session>, token: FencingToken, expected: Written) {
    let queue = opened::<DistributedQueue<u8>>(session, "/queue");
    let fenced = queue.fenced(&token);
    ready(queue.push(&0)).expect("pushed");
    let mut all = write_released(session, token);
    all.extend([
        of_any(opened::<DistributedLong>(session, "/long").fenced(&token).increment_and_get()),
        of_any(opened::<DistributedVisits>(session, "/visits").fenced(&token).add()),
        of_any(ready(fenced.take()).expect("an item").done()),
        of_any(fenced.push(&1)),
        of_any(fenced.remove(&2)),
        of_any(fenced.pop()),
        of_any(fenced.clear()),
    ]);
    assert_eq!(all, vec![expected; all.len()]);
    assert_eq!(ready(queue.is_empty()), Ok(expected.is_ok()));
}

fn out_of_date(earlier: FencingToken, later: FencingToken) -> Written {
    Err(FenceRefusal::OutOfDate { token: earlier.token, greatest: later.token })
}

/// Takes a grantor through two holders, of which the second one never writes.
fn check_grantor<G: Fencing>(grant: impl Fn(&Arc<dyn Session>) -> G) {
    let loopback = Loopback::new(registry());
    let session = loopback.session();
    let _kept_open = handle::<coordination::lock::Lock>(&session, "/lock");
    let _also_kept: DistributedLeaderElection = opened(&session, "/election");
    let guard = grant(&session);
    let first = guard.fencing_token();
    check(&session, first, Ok(()));
    let forged = FencingToken { token: Index(first.token.0 + 1), ..first };
    check(&session, forged, Err(FenceRefusal::NotAToken));
    check(&session, first, Ok(()));
    drop(guard);
    // No later holder has been there yet.
    check(&session, first, Ok(()));
    check(&session, forged, Err(FenceRefusal::NotAToken));

    let guard = grant(&session);
    let second = guard.fencing_token();
    check(&session, first, out_of_date(first, second));
    drop(guard);
    loopback.snapshot_and_restore(registry());
    check(&session, first, out_of_date(first, second));
}

fn lock(session: &Arc<dyn Session>) -> LockGuard {
    ready(opened::<DistributedLock>(session, "/lock").lock()).expect("it is free")
}

// Rule: L16
#[test]
fn a_lock_refuses_earlier_and_forged_tokens() {
    check_grantor(lock);
}

#[test]
fn a_legacy_lock_refuses_earlier_and_forged_tokens() {
    let lock = |session: &_| DistributedLock::from_legacy(&handle::<LockState>(session, "/legacy-lock"));
    check_grantor(|session| ready(lock(session).lock()).expect("it is free"));
}

#[test]
fn an_election_refuses_earlier_and_forged_tokens() {
    check_grantor(|session| {
        let election: DistributedLeaderElection = opened(session, "/election");
        ready(ready(election.on_election()).expect("it stands").next()).expect("it leads")
    });
}

#[test]
fn a_grantor_of_a_program_refuses_earlier_and_forged_tokens() {
    check_grantor(|session| {
        let granted = ready(opened::<DistributedVisits>(session, "/grantor").grant()).expect("a token");
        FencingToken { lock: resource::ResourceId(granted.0), token: Index(granted.1) }
    });
}

#[test]
fn a_reader_is_a_later_holder_than_the_writer_before_it() {
    let session = Loopback::new(registry()).session();
    let lock: DistributedReadWriteLock = opened(&session, "/lock");
    let writer = ready(lock.write()).expect("it is free").fencing_token();
    let _reader = ready(lock.read()).expect("it is free");
    let refusals = write_released(&session, writer);
    assert!(refusals.iter().all(|one| matches!(one, Err(FenceRefusal::OutOfDate { .. }))), "{refusals:?}");
}

#[test]
fn holders_at_the_same_time_do_not_refuse_each_other() {
    let session = Loopback::new(registry()).session();
    let pool = Requests::new(handle::<Pool>(&session, "/pool"));
    let [first, second] = [(); 2].map(|()| ready(pool.request(&Take {}, None)).expect("a permit").0);
    let token = first.fencing_token();
    check(&session, second.fencing_token(), Ok(()));
    check(&session, token, Ok(()));
    drop(first);
    check(&session, token, out_of_date(token, second.fencing_token()));
}

#[test]
fn the_token_of_an_expired_session_is_refused_once_the_waiter_has_the_lock() {
    let loopback = Loopback::new(registry());
    let (paused, session) = (loopback.session(), loopback.session());
    let guard = lock(&paused);
    let waiting = started(opened::<DistributedLock>(&session, "/lock").lock());
    loopback.expire(paused.id());
    let earlier = guard.fencing_token();
    let later = ready(waiting).expect("granted");
    check(&session, earlier, out_of_date(earlier, later.fencing_token()));
}

#[test]
fn a_lock_that_was_created_again_refuses_the_tokens_of_the_one_before() {
    let session = Loopback::new(registry()).session();
    let _kept_open: DistributedLock = opened(&session, "/lock");
    let earlier = lock(&session).fencing_token();
    ready(management::delete(&session, "/lock", false)).expect("it is free");
    let guard = lock(&session);
    check(&session, earlier, Err(FenceRefusal::NoSuchLock));
    check(
        &session,
        FencingToken { token: earlier.token, ..guard.fencing_token() },
        Err(FenceRefusal::NotAToken),
    );
    check(&session, guard.fencing_token(), Ok(()));
}

#[test]
fn resources_that_have_granted_nothing_have_no_tokens() {
    let session = Loopback::new(registry()).session();
    let unused = handle::<coordination::lock::Lock>(&session, "/unused");
    for lock in
        [unused.resource(), handle::<collections::legacy::map::MapState>(&session, "/other").resource()]
    {
        check(&session, FencingToken { lock, token: Index(lock.0 + 1) }, Err(FenceRefusal::NotAToken));
    }
}

#[test]
fn a_grantor_that_does_not_tell_is_checked_by_the_guarded_resource() {
    let session = Loopback::new(registry()).session();
    let grantor = handle::<Visits>(&session, "/silent");
    let visits = DistributedVisits::from_handle(grantor.clone());
    (0..2).for_each(|_| drop(visits.add()));
    let [first, second] = [1, 2]
        .map(|later| FencingToken { lock: grantor.resource(), token: Index(grantor.resource().0 + later) });
    for (token, expected) in [(first, Ok(())), (second, Ok(())), (first, out_of_date(first, second))] {
        assert!(write_released(&session, token).iter().all(|written| *written == expected), "{token:?}");
    }
    assert_eq!(of_any(visits.fenced(&second).add()), Err(FenceRefusal::LockDoesNotTell));
}

// Rule: L16
#[test]
fn clients_of_both_versions_exclude_each_other() {
    let session = Loopback::new(registry()).session();
    let _kept_open = opened::<DistributedLock>(&session, "/lock");
    let own = handle::<Pool>(&session, "/own");
    let old_client = |token| ready(own.command(&Fenced { token, operation: Touch {} })).expect("a reply").1;
    let new_client = |token| ready(own.command_fenced(&token, Touch {})).expect("a reply").1;
    let guard = lock(&session);
    let first = guard.fencing_token();
    assert_eq!(new_client(first), Ok(()));
    drop(guard);
    let guard = lock(&session);
    let second = guard.fencing_token();
    // The released operation keeps its effect: it does not ask the lock.
    assert_eq!(old_client(first), Ok(()));
    assert_eq!(new_client(second), Ok(()));
    assert_eq!(old_client(first), out_of_date(first, second));
    // A number that passes there does not lock the holder out.
    assert_eq!(old_client(FencingToken { token: Index(second.token.0 + 1), ..second }), Ok(()));
    assert_eq!(new_client(second), Ok(()));
}

// Rule: L16
#[test]
fn before_all_servers_can_ask_locks_the_released_operations_decide() {
    let loopback = Loopback::new(earlier_registry());
    let session = loopback.session();
    let _kept_open: DistributedLock = opened(&session, "/lock");
    let first = lock(&session).fencing_token();
    let guard = lock(&session);
    let second = guard.fencing_token();
    for (token, expected) in [(first, Ok(())), (second, Ok(())), (first, out_of_date(first, second))] {
        assert!(write_released(&session, token).iter().all(|written| *written == expected), "{token:?}");
    }
    let map: DistributedMap<u8, u8> = opened(&session, "/map");
    let calls = [map.fenced(&second).put(&7, &1), map.put(&7, &2), map.fenced(&second).put(&7, &3)];
    assert_eq!(calls.map(ready), [Ok(None), Ok(Some(1)), Ok(Some(2))]);

    let long: DistributedLong = opened(&session, "/long");
    assert!(matches!(ready(long.fenced(&second).set(1)), Err(ResourceError::NotUnderstood { .. })));
    assert_eq!(ready(long.get()), Ok(0));
    assert!(
        !loopback.snapshot().windows(7).any(|name| name == b"\x06tokens"),
        "an earlier server can't read this part"
    );
}

fn failure_of(build: impl FnOnce(&Transaction)) -> Error {
    let txn = Transaction::new();
    build(&txn);
    ready(txn.commit()).expect_err("it fails").into()
}

#[test]
fn a_transaction_is_fenced_only_if_a_guard_is_not_held() {
    let loopback = Loopback::new(registry());
    let session = loopback.session();
    let _kept_open = handle::<coordination::lock::Lock>(&session, "/lock");
    let stale = lock(&session).fencing_token();
    let current = lock(&session);
    let map = opened::<DistributedMap<u8, u8>>(&session, "/map");
    let visits = opened::<DistributedVisits>(&session, "/visits");

    recognized(failure_of(|txn| _ = map.fenced(&stale).within(txn).put(&1, &1)));
    recognized(failure_of(|txn| _ = visits.fenced(&stale).within(txn).add()));
    recognized(failure_of(|txn| _ = map.within(txn.require_held(&stale)).put(&1, &1)));
    let unmet = failure_of(|txn| _ = visits.fenced(&current).within(txn).require_held(&true));
    assert!(!unmet.is_fenced(), "{unmet}");
}

#[test]
fn the_words_of_a_custom_resource_are_never_taken_for_a_cause() {
    let loopback = Loopback::new(registry());
    let visits = opened::<DistributedVisits>(&loopback.session(), "/visits");
    let reasons =
        [FenceRefusal::NoSuchLock.to_string(), NotDone::OverQuota.to_string(), "the queue is full".into()];
    for words in
        reasons.iter().flat_map(|it| ["", "refused: ", "not done: "].map(|start| format!("{start}{it}")))
    {
        let direct = ready(visits.reject(words.clone())).expect_err("it is rejected").into();
        for error in [direct, failure_of(|txn| _ = visits.within(txn).reject(words.clone()))] {
            assert_eq!(error.downcast_ref(), Some(&words));
            assert!(!error.is_fenced() && !resource::is_shortage(&error), "{error}");
        }
    }
}
