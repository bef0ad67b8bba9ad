//! Workloads that use the real handles, as an application would.
//!
//! A workload knows only what its handles return, and sometimes cancels a call by dropping the future.
//!
//! There is no async runtime. The simulator polls the workloads in a fixed order after each step of their
//! client, so a seed always replays them exactly.

mod barrier_latch;
mod bus;
mod bus_calls;
mod deadlines;
mod deletion;
mod election;
mod fencing;
mod group;
mod idempotency;
mod journal;
mod lock;
mod map;
mod own_data;
mod permits;
mod queue;
mod rate_limiter;
mod revocation;
mod shards;
mod task_steps;
mod tasks;
mod topic;
mod transactions;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use atomix_collections::Versioned;
use atomix_protocol::{Index, SessionId};
use atomix_resource::fencing::FencingToken;
use atomix_resource::grant::Loss;
use atomix_resource::{Registry, ResourceHandle, Session, Sharing, management, open};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::sim::checks::{Failure, Invariant};
use crate::sim::faults::divergence::Divergence;
use crate::sim::run::random::Random;
use crate::sim::run::settings::{MILLISECOND, Settings, Time};
use crate::sim::workload::kinds::Kinds;
use crate::sim::workload::operation::SharedResource;
use crate::sim::workload::raw_bytes::Raw;

/// Resources that only workloads use.
const LOCK: &str = "/sim/current/lock";
const MAP: &str = "/sim/current/map";
const ELECTION: &str = "/sim/current/election";
const READ_WRITE_LOCK: &str = "/sim/current/read-write-lock";
const SEMAPHORE: &str = "/sim/current/semaphore";
/// A semaphore whose number is set. It stays when all clients have gone.
pub(crate) const RESIZED_SEMAPHORE: &str = "/sim/current/resized-semaphore";
const SHARDS: &str = "/sim/current/shards";
const BARRIER: &str = "/sim/current/barrier";
const LATCH: &str = "/sim/current/latch";
const GROUP: &str = "/sim/current/group";
const TOPIC: &str = "/sim/current/topic";
const VALUE: &str = "/sim/current/value";
const TEXT: &str = "/sim/current/text";
const LONG: &str = "/sim/current/long";
const IDS: &str = "/sim/current/ids";
const QUEUE: &str = "/sim/current/queue";
/// A queue that gets only the operations that released servers know.
const PLAIN_QUEUE: &str = "/sim/current/plain-queue";

/// Path of a program's own resource.
const OWN: &str = "/sim/own";
/// Number of uses before a client opens that resource again.
const OWN_ROUNDS: usize = 15;

/// A running workload.
pub(crate) type Task = Pin<Box<dyn Future<Output = ()>>>;

/// State that the workloads of a session and its checks share.
#[derive(Default)]
pub(crate) struct Board {
    /// Whether the workloads must not begin new operations.
    pub(crate) rests: bool,
    /// Locks that the workloads hold.
    pub(crate) held: Vec<FencingToken>,
    /// Number of guards that the workloads keep without using them.
    pub(crate) forgotten: usize,
    /// Number of revoked grants that the workloads keep.
    pub(crate) ignored: usize,
    /// Shares of resources that the workloads hold.
    pub(crate) shares: Vec<Share>,
    /// Known content of the shared map, if it has the legacy kind.
    legacy_copy: Rc<MapCopy<Raw, Raw>>,
    /// The same for today's kind.
    current_copy: Rc<MapCopy<u64, Bytes>>,
    /// The first violation.
    pub(crate) broken: Option<Failure>,
}

/// The watched key, if it is only one, and the known content of a map.
type Watched<K, V> = (Option<K>, BTreeMap<K, Versioned<V>>);
/// `None` while no workload watches the map.
type MapCopy<K, V> = RefCell<Option<Watched<K, V>>>;

impl Board {
    /// Returns the known content of the shared map, as the servers store it.
    pub(crate) fn encoded_copy(&self) -> Option<Watched<Raw, Raw>> {
        let Some((watched, entries)) = self.current_copy.borrow().clone() else {
            return self.legacy_copy.borrow().clone();
        };
        let key = |key| Raw(Kinds::Current.key(key));
        let entry =
            |Versioned { value, version }| Versioned { value: Raw(Kinds::Current.value(value)), version };
        Some((watched.map(key), entries.into_iter().map(|(at, held)| (key(at), entry(held))).collect()))
    }
}

/// The part of a resource that a client holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Share {
    pub(crate) path: &'static str,
    pub(crate) part: u32,
    pub(crate) whole: u32,
}

/// Results that all clients of a run share.
#[derive(Default)]
pub(crate) struct SharedResults {
    /// The simulator's time, which no client's clock shows.
    pub(crate) now: Time,
    /// Number of restores from a backup.
    restores: u64,
    /// Numbers that clients have got, by path. No other client may get the same.
    given: BTreeSet<(&'static str, u64)>,
    /// Number of runs of each task of the group.
    runs: BTreeMap<u64, u32>,
    /// The successor of each message of the topic, by number of restores. It is the same for all subscribers.
    successors: BTreeMap<(u64, u64), u64>,
    /// Number of arrivals at the barrier.
    arrivals: u64,
    /// For each round of the barrier, whether a client was the last party.
    rounds: BTreeMap<Index, bool>,
    bus: bus_calls::Network,
    keys: idempotency::Keys,
    pub(crate) permits: rate_limiter::Ledger,
    pub(crate) appends: journal::Appends,
    /// The sessions that an operator may end.
    sessions: BTreeSet<SessionId>,
    /// Whether operators revoke no more grants, and end no more sessions.
    pub(crate) operators_rest: bool,
}

impl SharedResults {
    /// After a restore, the same numbers, rounds and tasks can occur again.
    pub(crate) fn restored(&mut self) {
        self.restores += 1;
        self.given.clear();
        self.rounds.clear();
        self.runs.clear();
        self.keys.restored();
        self.permits.restored();
        self.appends.restored();
    }
}

/// Why a pass of a workload has ended early. `?` converts both violations and the errors of handles.
enum Stop {
    /// An operation has failed, as it may during faults. The workload begins its next pass.
    Failed,
    /// The run fails.
    Violated(Failure),
}

impl<E: std::error::Error> From<E> for Stop {
    fn from(_: E) -> Self {
        Stop::Failed
    }
}

impl From<Failure> for Stop {
    fn from(broken: Failure) -> Self {
        Stop::Violated(broken)
    }
}

/// Result of one pass of a workload, which opens a resource and uses it for a while.
type Pass = Result<(), Stop>;

/// A resource type to test, along with the actions that clients perform on it. The type is registered on all
/// simulated servers that run the newest version.
#[derive(Clone)]
pub struct Program {
    pub(crate) register: fn(Registry) -> Registry,
    pub(crate) start: Arc<dyn Fn(User) -> Task + Send + Sync>,
    /// Set if servers sometimes apply its commands wrongly.
    pub(crate) divergence: Option<Divergence>,
}

impl Program {
    pub(crate) fn new<H: ResourceHandle + 'static>(
        act: impl AsyncFn(&H, &mut Random) + Send + Sync + 'static,
    ) -> Self {
        let act = Arc::new(act);
        let start = move |user: User| user.act(act.clone());
        Program { register: |registry| registry.with::<H::State>(), start: Arc::new(start), divergence: None }
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Program")
    }
}

/// Starts all workloads of a client, each with its own user.
pub(crate) fn start(settings: &Settings, mut user: impl FnMut() -> User) -> Vec<Task> {
    if let Some(program) = &settings.program {
        return vec![(program.start)(user())];
    }
    let contend =
        |lock| user().repeat(async move |user| user.contend_shared(SharedResource::Lock(lock)).await);
    let mut tasks: Vec<Task> = (0..settings.demand.locks).map(contend).collect();
    tasks.push(user().repeat(User::follow_shared));
    if settings.demand.current {
        tasks.push(user().repeat(User::contend));
        tasks.push(user().repeat(User::stand));
        tasks.push(user().repeat(User::follow_leaders));
        tasks.push(user().repeat(User::read_or_write));
        tasks.push(user().repeat(User::take_permits));
        tasks.push(user().repeat(User::resize_permits));
        // A round needs two of them.
        tasks.push(user().repeat(User::meet));
        tasks.push(user().repeat(User::meet));
        tasks.push(user().repeat(User::count_down));
        tasks.push(user().repeat(User::join));
        tasks.push(user().repeat(User::delegate));
        tasks.push(user().repeat(User::listen));
        tasks.push(user().repeat(User::publish));
        tasks.push(user().repeat(User::subscribe));
        tasks.push(user().repeat(User::collect));
        tasks.push(user().repeat(User::toil));
        tasks.push(user().repeat(User::write));
        tasks.push(user().repeat(User::follow));
        tasks.push(user().repeat(User::fence));
        tasks.push(user().repeat(User::end_resource));
        tasks.push(user().repeat(User::use_task_queue));
        tasks.push(user().repeat(User::own_shards));
        tasks.push(user().repeat(User::route));
    }
    tasks.push(user().repeat(User::intervene));
    tasks.extend(settings.demand.current.then(|| user().repeat(User::transact)));
    tasks.extend(settings.demand.current.then(|| user().repeat(User::repeat_writes)));
    // These come last, so that the other workloads get the same random numbers in plans without them.
    if settings.additions.rate_limit.0 > 0 {
        let client = user().random.next();
        let limited = |_| user().repeat(async move |user| user.use_rate_limiter(client).await);
        tasks.extend((0..rate_limiter::CALLERS).map(limited));
    }
    if settings.additions.journals {
        let mut positions = [None; 2];
        tasks.push(user().repeat(User::append_items));
        tasks.push(user().repeat(async move |user| user.follow_journal(&mut positions).await));
        tasks.extend((0..journal::INSTANCES).map(|_| user().repeat(User::count_events)));
    }
    tasks
}

/// State of one workload.
pub(crate) struct User {
    pub(crate) session: Arc<dyn Session>,
    pub(crate) board: Rc<RefCell<Board>>,
    pub(crate) results: Arc<Mutex<SharedResults>>,
    pub(crate) random: Random,
    pub(crate) settings: Settings,
}

impl User {
    /// Repeats the pass of a workload as long as the client has a session.
    fn repeat(mut self, mut pass: impl AsyncFnMut(&mut User) -> Pass + 'static) -> Task {
        Box::pin(async move {
            while self.think().await.is_ok() {
                if let Err(Stop::Violated(broken)) = pass(&mut self).await {
                    self.board.borrow_mut().broken.get_or_insert(broken);
                }
            }
        })
    }

    /// Starts the workload of a program's own resource, which calls the function of its author.
    pub(crate) fn act<H: ResourceHandle + 'static>(
        mut self,
        act: Arc<impl AsyncFn(&H, &mut Random) + 'static>,
    ) -> Task {
        let mut random = Random::of(self.random.next());
        self.repeat(async move |user| {
            let handle = open::<H>(&user.session, OWN, &Default::default(), Sharing::Shared).await?;
            for _ in 0..OWN_ROUNDS {
                user.think().await?;
                user.patiently(act(&handle, &mut random)).await;
            }
            user.delete(OWN).await
        })
    }

    async fn sleep(&self, time: Time) {
        self.session.sleep_until(self.session.now() + Duration::from_micros(time.max(1))).await;
    }

    fn rests(&self) -> bool {
        self.board.borrow().rests
    }

    /// Waits for the next operation. Fails if the session has ended and the client does not recover.
    async fn think(&mut self) -> Pass {
        let pause = MILLISECOND + self.random.exponential(2 * self.settings.think);
        self.sleep(pause).await;
        while self.rests() {
            self.sleep(MILLISECOND).await;
        }
        let goes_on = match self.session.client() {
            Some(client) => client.recovered(|| !client.state().is_final()).await,
            None => !self.session.state().is_final(),
        };
        if goes_on { Ok(()) } else { Err(Stop::Failed) }
    }

    /// Draws the time after which the workload drops a request.
    fn patience(&mut self) -> Time {
        if self.random.chance(0.3) { self.random.below(self.settings.demand.wait) } else { u64::MAX / 2 }
    }

    /// Waits for a future. Sometimes drops it early, and then returns `None`.
    async fn patiently<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        let patience = self.patience();
        before(future, self.sleep(patience)).await
    }

    /// Waits for a future that may never be ready. Drops it after the longest wait of the run, or earlier.
    async fn briefly<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        let patience = self.patience().min(self.settings.demand.wait);
        before(future, self.sleep(patience)).await
    }

    /// Waits for as long as a user holds a lock, or until the future is ready.
    async fn work_until(&mut self, end: impl Future) {
        let span = self.random.exponential(self.settings.demand.hold);
        before(end, self.sleep(span)).await;
    }

    /// Holds a lock for a while, or until it is lost. The program of a recovering client may then keep the
    /// guard without using it.
    async fn count_on(
        &mut self,
        token: FencingToken,
        lost: impl Future<Output = ()>,
        loss: impl FnOnce() -> Option<Loss>,
    ) {
        self.board.borrow_mut().held.push(token);
        self.work_until(lost).await;
        self.may_ignore(loss()).await;
        self.board.borrow_mut().held.retain(|held| *held != token);
        if self.session.client().is_some() && self.random.chance(0.2) {
            self.board.borrow_mut().forgotten += 1;
            let span = self.random.below(20 * self.settings.demand.hold);
            self.sleep(span).await;
            self.board.borrow_mut().forgotten -= 1;
        }
    }

    /// Sometimes deletes a resource, in half of the cases by force.
    async fn delete(&mut self, path: &str) -> Pass {
        if self.random.chance(0.3) {
            management::delete(&self.session, path, self.random.chance(0.5)).await?;
        }
        Ok(())
    }

    /// No client has got this number from the resource before.
    fn check_unique(&self, path: &'static str, number: u64) -> Pass {
        Ok(check!(
            Invariant::ResourceGuarantees,
            self.results.lock().given.insert((path, number)),
            "{path} gave {number} twice"
        )?)
    }
}

/// Returns the output of a future, or `None` if the other one is ready first.
async fn before<T>(future: impl Future<Output = T>, other: impl Future<Output = ()>) -> Option<T> {
    let mut future = pin!(future);
    let mut other = pin!(other);
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => other.as_mut().poll(cx).map(|()| None),
    })
    .await
}
