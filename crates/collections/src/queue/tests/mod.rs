//! Compares queues with a naive model, and tests their individual guarantees and the encoding of their
//! operations.

mod control;
mod expelled;
mod extras;
mod full_queues;
mod import;
mod last_attempts;
mod measuring;
mod outcomes;
mod pacing;
mod quarantine;
mod rejected;
mod released;
mod step_model;
mod steps;
mod steps_combined;
mod task_model;
mod tasks;
mod unconfirmed;

use std::collections::{BTreeMap, VecDeque};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use atomix_resource::grant::{GrantEvent, Verdict, Wait};
use atomix_resource::management::delete;
use atomix_resource::stream::StreamEnd;
use atomix_resource::{Index, Operation, Registry, Resource, ResourceError, Sequence, Session};
use atomix_testkit::loopback::{Loopback, ready, started};
use bytes::Bytes;
use proptest::{collection::vec, prelude::*, test_runner::TestRunner};

use super::op::*;
use super::*;
use crate::register;
use crate::register::loopback;

type Numbers = DistributedTaskQueue<u8>;

fn poll<T>(future: &mut Pin<&mut (impl Future<Output = T> + ?Sized)>) -> Poll<T> {
    future.as_mut().poll(&mut Context::from_waker(Waker::noop()))
}

/// Lists the operations for results, steps and undoing, or all the others. Each list has its own model.
fn operations(are_for_steps: bool) -> &'static str {
    let is_for_steps =
        |line: &&str| line.split(' ').next().and_then(|it| it.parse().ok()) >= Some(ClaimWith::NUMBER);
    let lines = QueueOperations::LIST.lines().filter(|line| is_for_steps(line) == are_for_steps);
    Vec::from_iter(lines).join("\n").leak()
}

const ATTEMPTS: u32 = 3;
const PATIENCE: u64 = 3;
const CAPACITY: usize = 6;

fn settings() -> QueueSettings {
    let patience = Duration::from_secs(PATIENCE);
    QueueSettings::default().attempts(ATTEMPTS).patience(patience).capacity(CAPACITY as u64)
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Push(u8),
    Pop,
    Peek,
    Take,
    /// Waits for an item.
    Wait,
    /// The client's oldest item is done.
    Done,
    GiveBack,
    Fail,
    /// The client's oldest request that waits is dropped.
    GiveUp,
    Remove(u8),
    Clear,
    Revive,
    Discard,
    /// This many seconds pass.
    Pass(u64),
    EndSession,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0u8..3).prop_map(Step::Push),
        1 => Just(Step::Pop),
        1 => Just(Step::Peek),
        3 => Just(Step::Take),
        3 => Just(Step::Wait),
        3 => Just(Step::Done),
        2 => Just(Step::GiveBack),
        2 => Just(Step::Fail),
        1 => Just(Step::GiveUp),
        1 => (0u8..3).prop_map(Step::Remove),
        1 => Just(Step::Clear),
        1 => Just(Step::Revive),
        1 => Just(Step::Discard),
        2 => (1u64..3).prop_map(Step::Pass),
        1 => Just(Step::EndSession),
    ]
}

type Waiting = Pin<Box<dyn Future<Output = Result<Taken<u8>, QueueError>>>>;
/// An item: its value, how often it was handed out, and why it returned.
type Held = (u8, u32, Option<Returned>);

/// What the clients have, and what the queue must hold.
#[derive(Default)]
struct Model {
    settings: QueueSettings,
    now: u64,
    pushed: u64,
    ready: BTreeMap<u64, Held>,
    dead: BTreeMap<u64, Held>,
    /// By client: the item, when it returns by itself, and what the client has.
    in_hand: Vec<(usize, u64, Held, u64, Taken<u8>)>,
    /// What clients have although the item has returned.
    late: Vec<(usize, Taken<u8>)>,
    waiting: VecDeque<(usize, Waiting)>,
    /// Values that were added and removed, for the watch.
    changes: Vec<QueueChange<u8>>,
}

impl Model {
    fn items(&self) -> usize {
        self.ready.len() + self.dead.len() + self.in_hand.len()
    }

    fn returns(&mut self, place: u64, (value, attempts, _): Held, because: Returned) {
        let is_last = Some(attempts) >= self.settings.get_attempts();
        let to = if is_last { &mut self.dead } else { &mut self.ready };
        to.insert(place, (value, attempts, Some(because)));
    }

    fn hand_out(&mut self, client: usize, taken: Taken<u8>) {
        let (place, (value, attempts, returned)) = self.ready.pop_first().expect("an item is ready");
        assert_eq!((*taken, taken.attempts(), taken.returned()), (value, attempts + 1, returned));
        self.in_hand.push((client, place, (value, attempts + 1, returned), self.now + PATIENCE, taken));
    }

    /// The client's oldest item.
    fn oldest(&mut self, client: usize) -> Option<(u64, Held, Taken<u8>)> {
        let at = self.in_hand.iter().position(|(of, ..)| *of == client)?;
        let (_, place, held, _, taken) = self.in_hand.remove(at);
        Some((place, held, taken))
    }

    fn removed(&mut self, value: u8) {
        self.changes.push(QueueChange::Removed(value));
    }

    /// Those who wait have got what is ready, in their order.
    fn settle(&mut self) {
        while !self.ready.is_empty()
            && let Some((client, mut waiting)) = self.waiting.pop_front()
        {
            let Poll::Ready(taken) = poll(&mut waiting.as_mut()) else { panic!("an item is ready") };
            self.hand_out(client, taken.unwrap());
        }
        for (_, waiting) in &mut self.waiting {
            assert!(poll(&mut waiting.as_mut()).is_pending(), "no item is ready");
        }
    }
}

type Clients = [(Arc<dyn Session>, Numbers)];

fn run(loopback: &Loopback, clients: &mut Clients, model: &mut Model, client: usize, step: Step) {
    let queue: DistributedQueue<u8> = ready(DistributedQueue::open(&clients[client].0, "/q")).unwrap();
    match step {
        Step::Push(_) | Step::Pop | Step::Peek | Step::Remove(_) | Step::Clear => change(&queue, model, step),
        Step::Revive | Step::Discard => bury(&clients[client].1, model, step),
        Step::Pass(_) | Step::EndSession => outlive(loopback, clients, model, client, step),
        _ => handle(&queue, model, client, step),
    }
}

/// Adds and removes items.
fn change(queue: &DistributedQueue<u8>, model: &mut Model, step: Step) {
    match step {
        Step::Push(value) => {
            let is_full = Some(model.items() as u64) >= model.settings.get_capacity();
            assert_eq!(ready(queue.push(&value)), if is_full { Err(QueueError::Full) } else { Ok(()) });
            if !is_full {
                model.pushed += 1;
                model.ready.insert(model.pushed, (value, 0, None));
                model.changes.push(QueueChange::Added(value));
            }
        }
        Step::Pop => {
            let first = model.ready.pop_first().map(|(_, (value, ..))| value);
            assert_eq!(ready(queue.pop()), Ok(first));
            first.into_iter().for_each(|value| model.removed(value));
        }
        Step::Peek => {
            let first = model.ready.first_key_value().map(|(_, (value, ..))| *value);
            assert_eq!(ready(queue.peek()), Ok(first));
            let has_one = model.ready.values().any(|(value, ..)| *value == 1);
            assert_eq!(ready(queue.contains(&1)), Ok(has_one));
        }
        Step::Remove(value) => {
            let found = model.ready.iter().find(|(_, (held, ..))| *held == value).map(|(place, _)| *place);
            assert_eq!(ready(queue.remove(&value)), Ok(found.is_some()));
            if let Some(place) = found {
                model.ready.remove(&place);
                model.removed(value);
            }
        }
        Step::Clear => {
            ready(queue.clear()).unwrap();
            for (value, ..) in std::mem::take(&mut model.ready).into_values() {
                model.removed(value);
            }
        }
        _ => unreachable!("{step:?}"),
    }
}

/// Takes items, and lets them go.
fn handle(queue: &DistributedQueue<u8>, model: &mut Model, client: usize, step: Step) {
    match step {
        Step::Take => match ready(queue.take_for(Duration::ZERO)).unwrap() {
            Some(taken) => model.hand_out(client, taken),
            None => assert!(model.ready.is_empty()),
        },
        Step::Wait => model.waiting.push_back((client, started(queue.take()))),
        Step::Done => {
            if let Some(late) = model.late.iter().position(|(of, _)| *of == client) {
                assert_eq!(ready(model.late.remove(late).1.done()), Ok(false));
            } else if let Some((_, (value, ..), taken)) = model.oldest(client) {
                assert_eq!(ready(taken.done()), Ok(true));
                model.removed(value);
            }
        }
        Step::GiveBack => {
            if let Some((place, held, taken)) = model.oldest(client) {
                drop(taken);
                model.returns(place, held, Returned::GivenBack);
            }
        }
        Step::Fail => {
            if let Some((place, held, taken)) = model.oldest(client) {
                ready(taken.fail()).unwrap();
                model.returns(place, held, Returned::Failed);
            }
        }
        Step::GiveUp => {
            if let Some(at) = model.waiting.iter().position(|(of, _)| *of == client) {
                model.waiting.remove(at);
            }
        }
        _ => unreachable!("{step:?}"),
    }
}

/// Revives or removes the first dead task.
fn bury(tasks: &Numbers, model: &mut Model, step: Step) {
    let dead = ready(tasks.dead()).unwrap();
    let found: Vec<_> =
        dead.iter().map(|dead| (dead.task.clone().unwrap(), dead.attempts, dead.returned)).collect();
    assert!(found.iter().eq(model.dead.values()), "{dead:?}");
    let Some(first) = dead.first() else {
        return assert_eq!(ready(tasks.revive(Index(1))), Ok(false));
    };
    let Some((place, (value, _, returned))) = model.dead.pop_first() else { return };
    if matches!(step, Step::Revive) {
        assert_eq!(ready(tasks.revive(first.id)), Ok(true));
        model.ready.insert(place, (value, 0, returned));
    } else {
        assert_eq!(ready(tasks.discard(first.id)), Ok(true));
        model.removed(value);
    }
}

/// Time passes, or a session ends.
fn outlive(loopback: &Loopback, clients: &mut Clients, model: &mut Model, client: usize, step: Step) {
    match step {
        // One after the other, because an item that returns goes to a request that waits.
        Step::Pass(seconds) => (0..seconds).for_each(|_| {
            loopback.advance(Duration::from_secs(1));
            model.now += 1;
            while let Some(at) = model.in_hand.iter().position(|(.., until, _)| *until <= model.now) {
                let (client, place, held, _, taken) = model.in_hand.remove(at);
                model.late.push((client, taken));
                model.returns(place, held, Returned::TooSlow);
            }
            model.settle();
        }),
        Step::EndSession => {
            loopback.close(clients[client].0.id());
            loopback.settle();
            model.late.retain(|(of, _)| *of != client);
            model.waiting.retain(|(of, _)| *of != client);
            while let Some((place, held, _)) = model.oldest(client) {
                model.returns(place, held, Returned::SessionEnded);
            }
            let session = loopback.session();
            let tasks = ready(Numbers::open(&session, "/q", model.settings)).unwrap();
            clients[client] = (session, tasks);
        }
        _ => unreachable!("{step:?}"),
    }
}

// Rule: L15
#[test]
fn a_queue_does_what_its_model_does() {
    // `proptest!` would replace this number of cases by `PROPTEST_CASES`.
    let mut config = ProptestConfig::with_source_file(file!());
    config.cases = config.cases.div_ceil(test_sizes::pick(4, 1));
    let steps = vec((0usize..3, step()), 1..test_sizes::pick(20_usize, 60));
    let histories = (1..=ATTEMPTS, 1..=CAPACITY as u64, steps);
    let result = TestRunner::new(config).run(&histories, |(attempts, capacity, steps)| {
        let settings = settings().attempts(attempts).capacity(capacity);
        let loopback = loopback();
        let watcher = loopback.session();
        let watched = ready(Numbers::open(&watcher, "/q", settings)).unwrap();
        let queue: DistributedQueue<u8> = ready(DistributedQueue::open(&watcher, "/q")).unwrap();
        let mut changes = ready(queue.watch()).unwrap();
        let mut clients: Vec<_> = (0..3)
            .map(|_| {
                let session = loopback.session();
                let tasks = ready(Numbers::open(&session, "/q", settings)).unwrap();
                (session, tasks)
            })
            .collect();
        let mut model = Model { settings, ..Model::default() };
        for (client, step) in steps {
            run(&loopback, &mut clients, &mut model, client, step);
            model.settle();
            let Inspection { ready: free, in_hand, dead, .. } = ready(watched.inspect()).unwrap();
            let expected = [model.ready.len(), model.in_hand.len(), model.dead.len()];
            prop_assert_eq!([free, in_hand, dead].map(|items| items as usize), expected, "after {:?}", step);
            for change in std::mem::take(&mut model.changes) {
                prop_assert_eq!(ready(changes.next()), Ok(change), "after {:?}", step);
            }
            loopback.snapshot_and_restore(register(Registry::new()));
        }
        clients.iter().for_each(|(session, _)| loopback.close(session.id()));
        loopback.settle();
        remove_all(&watched);
        loopback.assert_undone();
        Ok(())
    });
    result.unwrap();
}

#[test]
fn who_submits_a_task_learns_what_becomes_of_it() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let open = |session| ready(Numbers::open(session, "/q", settings())).unwrap();
    let tasks = open(&ada);
    let workers = open(&bob);
    let mut waiting: Vec<_> = (0..4).map(|task| Box::pin(tasks.submit_and_wait(&task))).collect();
    let mut work = pin!(workers.work(async |task: u8| if task == 1 { Err("no") } else { Ok(()) }));
    for _ in 0..ATTEMPTS {
        assert!(poll(&mut work).is_pending());
        loopback.advance(Duration::from_secs(1));
    }
    let outcomes: Vec<_> = waiting.iter_mut().map(|task| poll(&mut task.as_mut())).collect();
    let expected = [Outcome::Done, Outcome::Dead, Outcome::Done, Outcome::Done];
    assert!(outcomes.iter().eq(&expected.map(|outcome| Poll::Ready(Ok(outcome)))), "{outcomes:?}");
    let [dead] = &ready(tasks.dead()).unwrap()[..] else { panic!("one task is dead") };
    assert_eq!((dead.task.clone(), dead.attempts, dead.returned), (Ok(1), ATTEMPTS, Some(Returned::Failed)));
    assert_eq!(ready(tasks.get(dead.id)).unwrap().unwrap().errors[2].text, "no");
}

#[test]
fn a_task_stays_when_its_submitter_has_gone() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let open = |session| ready(Numbers::open(session, "/q", settings())).unwrap();
    let tasks = open(&ada);
    drop(tasks.submit_and_wait(&1));
    ready(tasks.submit(&2)).unwrap();
    loopback.close(ada.id());
    let mut done = Vec::new();
    {
        let workers = open(&bob);
        let done = &mut done;
        let mut work = pin!(workers.work(async |task| {
            done.push(task);
            Ok::<(), ()>(())
        }));
        assert!(poll(&mut work).is_pending());
    }
    assert_eq!(done, [1, 2]);
}

#[test]
fn an_item_that_does_not_decode_is_an_error_of_its_own() {
    let session = loopback().session();
    let words: DistributedQueue<String> = ready(DistributedQueue::open(&session, "/q")).unwrap();
    let numbers: DistributedQueue<u8> = ready(DistributedQueue::open(&session, "/q")).unwrap();
    ready(words.push("a word")).unwrap();
    let error = ready(numbers.take()).unwrap_err();
    assert!(error.to_string().contains("expected u8") && !format!("{error} {error:?}").contains("a word"));
    let taken = ready(words.take()).unwrap();
    assert_eq!((taken.as_str(), taken.returned()), ("a word", Some(Returned::Unreadable)));
    drop(taken);
    assert!(matches!(ready(numbers.pop()), Err(QueueError::Unreadable { .. })));
    assert_eq!(ready(words.len()), Ok(0));
}

#[test]
fn a_cancelled_request_uses_no_attempt() {
    let session = loopback().session();
    let tasks = ready(Numbers::open(&session, "/q", QueueSettings::default().attempts(1))).unwrap();
    let queue: DistributedQueue<u8> = ready(DistributedQueue::open(&session, "/q")).unwrap();
    {
        let mut waiting = pin!(queue.take());
        assert!(poll(&mut waiting).is_pending());
        ready(tasks.submit(&7)).unwrap();
    }
    drop(queue.take());
    let taken = ready(queue.take()).unwrap();
    assert_eq!((*taken, taken.attempts(), taken.returned()), (7, 1, Some(Returned::Cancelled)));
}

#[test]
fn large_items_wait_for_a_congested_client_and_hold_up_no_other() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let open = |session| ready(DistributedQueue::<String>::open(session, "/q")).unwrap();
    let slow = open(&ada);
    let quick = open(&bob);
    let takes: Vec<_> = (0..20).map(|_| started(slow.take())).collect();
    loopback.mute(ada.id());
    for number in 0..21 {
        ready(quick.push(&format!("{number:02}{}", "x".repeat(1_000_000)))).unwrap();
    }
    assert_eq!(ready(quick.inspect()).unwrap().in_hand, 17);
    let passing = ready(quick.take_for(Duration::ZERO)).unwrap().unwrap();
    assert!(passing.starts_with("17"));
    loopback.snapshot_and_restore(register(Registry::new()));
    loopback.unmute(ada.id());
    loopback.advance(Duration::from_millis(200));
    let taken: Vec<_> = takes.into_iter().map(|take| ready(take).unwrap()).collect();
    assert!(taken.iter().map(|item| item[..2].parse::<u8>().unwrap()).eq((0..17).chain(18..21)));
}

#[test]
fn another_configuration_is_named() {
    let session = loopback().session();
    let _tasks = ready(Numbers::open(&session, "/q", settings())).unwrap();
    let error = ready(Numbers::open(&session, "/q", settings().attempts(9))).unwrap_err();
    assert!(matches!(error, ResourceError::OtherConfiguration { .. }));
    assert!(error.to_string().contains("3 attempts, 3s for each, 6 items"), "{error}");
}

#[test]
fn a_deleted_queue_ends_all_that_waits() {
    let loopback = loopback();
    let (ada, bob) = (loopback.session(), loopback.session());
    let tasks = ready(Numbers::open(&ada, "/q", settings())).unwrap();
    let queue: DistributedQueue<u8> = ready(DistributedQueue::open(&ada, "/q")).unwrap();
    let mut changes = ready(queue.watch()).unwrap();
    let (mut first, mut second) = (pin!(queue.take()), pin!(queue.take()));
    let mut submitted = pin!(tasks.submit_and_wait(&1));
    let Poll::Ready(taken) = poll(&mut first) else { panic!("an item is there") };
    assert!(poll(&mut second).is_pending() && poll(&mut submitted).is_pending());
    ready(delete(&bob, "/q", false)).expect_err("a client has an item");
    ready(delete(&bob, "/q", true)).unwrap();
    let deleted = || QueueError::Resource(ResourceError::Deleted);
    assert_eq!(ready(second).map(drop), Err(deleted()));
    assert!(ready(submitted).unwrap_err().is_unknown(), "a worker has the task");
    assert_eq!(ready(taken.unwrap().done()), Err(deleted()));
    assert_eq!(ready(changes.next()), Ok(QueueChange::Added(1)));
    assert_eq!(ready(changes.next()), Err(QueueError::Ended(StreamEnd::Ended)));
}

/// `ATOMIX_LOCKS` sets another number of queues.
#[test]
#[allow(clippy::disallowed_methods, reason = "it is a setting of the test")]
fn queues_that_were_used_and_closed_leave_nothing_in_the_snapshot() {
    let queues = std::env::var("ATOMIX_LOCKS").map_or(1_000, |queues| queues.parse().expect("a number"));
    let loopback = loopback();
    let session = loopback.session();
    let before = loopback.snapshot().len();
    for number in 0..queues {
        let queue: DistributedQueue<u8> =
            ready(DistributedQueue::open(&session, &format!("/queues/{number}"))).unwrap();
        ready(queue.push(&1)).unwrap();
        assert_eq!(ready(ready(queue.take()).unwrap().done()), Ok(true));
    }
    loopback.advance(Duration::from_secs(1));
    let after = loopback.snapshot().len();
    println!("{queues} queues: a snapshot of {before} bytes before, {after} after");
    assert!(after < before + 50);
}

#[test]
fn released_operations_never_change() {
    assert_eq!(QueueOperations::LIST, include_str!("../operations.txt"));
    assert_eq!(Queue::KIND, "std/queue");
    let value = Bytes::from_static(b"v");
    let request = Sequence(7);
    let asked = (
        (
            Push { value: value.clone() },
            Submit { value: value.clone() },
            Pop {},
            Take { wait: Wait::Forever },
        ),
        (Done { request }, Leave { request, because: Returned::TooSlow }, Remove { value: value.clone() }),
        (Revive { item: Index(300) }, Discard { item: Index(300) }, Unwatch { watch: request }),
        (Contains { value: value.clone() }, Dead { after: Index(300) }, settings()),
    );
    let bytes =
        b"\x01v\x01v\x02\x07\x07\x04\x01v\xac\x02\xac\x02\x07\x01v\xac\x02\x01\x03\x01\xb8\x17\x01\x06";
    assert_eq!(postcard::to_allocvec(&asked).unwrap(), bytes);
    let item = Item { value: value.clone(), attempts: 2, returned: Some(Returned::Failed) };
    let verdict = Verdict::Granted(Given::Item(item));
    let events = (
        QueueEvent::Grant(GrantEvent::Decided { request, verdict }),
        QueueEvent::Grant(GrantEvent::Decided {
            request,
            verdict: Verdict::Granted(Given::Outcome(Outcome::Dead)),
        }),
        (QueueEvent::Added(value.clone()), QueueEvent::Removed(value), QueueEvent::Deleted),
    );
    let bytes = b"\x00\x00\x07\x00\x00\x01v\x02\x01\x01\x00\x00\x07\x00\x01\x01\x01\x01v\x02\x01v\x03";
    assert_eq!(postcard::to_allocvec(&events).unwrap(), bytes);
}

/// Removes all tasks of a queue that has none in progress.
fn remove_all(queue: &Numbers) {
    for state in [TaskState::Waiting, TaskState::Dead] {
        for task in ready(queue.list(state, None)).unwrap() {
            let removed = if state == TaskState::Dead {
                ready(queue.discard(task.id))
            } else {
                ready(queue.cancel(task.id))
            };
            assert_eq!(removed, Ok(true));
        }
    }
}
