//! Tests serving with handlers that panic or hang, abandoned tasks and slow callers.

use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::*;

#[derive(Serialize, Deserialize)]
enum Job {
    /// Hangs. The text only gives it a size.
    Hang(String),
    /// Takes so many milliseconds.
    Take(u64),
    /// Returns so many bytes.
    Return(usize),
    PanicAtOnce,
    PanicLater,
}

impl Task for Job {
    const NAME: &'static str = "job";
    type Output = String;
}

const HANG: Job = Job::Hang(String::new());

#[derive(Default)]
struct Counts {
    running: AtomicUsize,
    most: AtomicUsize,
    done: AtomicUsize,
}

/// Counts as a running job until it is dropped.
struct Running(Arc<Counts>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Relaxed);
    }
}

type Call<T> = Pin<Box<dyn Future<Output = Result<T, GroupError>>>>;

/// A member that serves `Job` and `Double`.
struct Worker {
    loopback: Loopback,
    group: Texts,
    serving: Call<()>,
    counts: Arc<Counts>,
    registry: Registry,
}

impl Worker {
    fn new() -> Self {
        Self::on(crate::register(Registry::new()))
    }

    fn on(registry: Registry) -> Self {
        let loopback = Loopback::new(registry.clone());
        let counts = Arc::<Counts>::default();
        let session = loopback.session();
        let noted = counts.clone();
        let group = open(&session);
        _ = ready(group.join()).unwrap();
        let tasks = doubling(&Arc::default()).on(move |job: Job| {
            assert!(!matches!(job, Job::PanicAtOnce), "planned");
            noted.most.fetch_max(noted.running.fetch_add(1, Relaxed) + 1, Relaxed);
            let running = Running(noted.clone());
            let session = session.clone();
            async move {
                let running = running;
                match job {
                    Job::Hang(_) => pending().await,
                    Job::Take(ms) => session.sleep_until(session.now() + Duration::from_millis(ms)).await,
                    Job::Return(bytes) => return "x".repeat(bytes),
                    Job::PanicAtOnce | Job::PanicLater => panic!("planned"),
                }
                running.0.done.fetch_add(1, Relaxed);
                String::new()
            }
        });
        let serving = Box::pin(group.serve(tasks));
        Worker { loopback, group, serving, counts, registry }
    }

    /// Returns the member as a new client sees it, and that client's session.
    fn caller(&self) -> (GroupMember<String>, Arc<dyn Session>) {
        let session = self.loopback.session();
        (ready(open(&session).members()).unwrap().remove(0), session)
    }

    /// Serves for so many tenths of a second. The state passes through a snapshot first.
    fn run(&mut self, ticks: usize) {
        self.loopback.snapshot_and_restore(self.registry.clone());
        for _ in 0..ticks {
            assert!(self.serving.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            self.loopback.advance(Duration::from_millis(100));
        }
    }

    /// Returns the outcome of a new caller's task after two seconds.
    fn execute<T: Task>(&mut self, task: &T) -> Poll<Result<T::Output, GroupError>> {
        let mut call = pin!(self.caller().0.execute(task));
        self.run(20);
        poll(&mut call)
    }

    fn runs_a_quick_job(&mut self) -> bool {
        self.execute(&Job::Take(0)) == Poll::Ready(Ok(String::new()))
    }
}

fn calls(member: &GroupMember<String>, count: usize, job: &Job) -> Vec<Call<String>> {
    (0..count).map(|_| Box::pin(member.execute(job)) as _).collect()
}

#[test]
fn a_panic_ends_only_its_own_task() {
    let mut worker = Worker::new();
    let mut slow = pin!(worker.caller().0.execute(&Job::Take(3_000)));
    for job in [Job::PanicAtOnce, Job::PanicLater] {
        assert_eq!(worker.execute(&job), Poll::Ready(Err(GroupError::Lost { may_have_run: true })));
    }
    assert_eq!(poll(&mut slow), Poll::Ready(Ok(String::new())));
}

#[test]
fn abandoned_tasks_give_way() {
    let large = Job::Hang("x".repeat(100_000));
    for (count, job) in [(64, &HANG), (600, &HANG), (5, &large)] {
        for caller_ends in [false, true] {
            let mut worker = Worker::new();
            let (member, session) = worker.caller();
            let calls = calls(&member, count, job);
            worker.run(1);
            if caller_ends {
                worker.loopback.expire(session.id());
            }
            drop(calls);
            assert!(worker.runs_a_quick_job() && worker.runs_a_quick_job(), "{count} tasks, {caller_ends}");
            assert!(worker.counts.most.load(Relaxed) <= 64);
        }
    }
}

#[test]
fn abandoned_tasks_do_not_pile_up() {
    let mut worker = Worker::new();
    let (member, _session) = worker.caller();
    let mut sizes = Vec::new();
    for _ in 0..5 {
        drop(calls(&member, 256, &HANG));
        worker.run(15);
        sizes.push(worker.loopback.snapshot().len());
    }
    assert!(sizes[4] < sizes[1] * 3 / 2, "{sizes:?}");
    assert!(worker.runs_a_quick_job());
}

#[test]
fn tasks_of_an_earlier_membership_give_way() {
    let mut worker = Worker::new();
    let _calls = calls(&worker.caller().0, 64, &HANG);
    worker.run(1);
    ready(worker.group.leave()).unwrap();
    _ = ready(worker.group.join()).unwrap();
    assert!(worker.runs_a_quick_job());
}

#[test]
fn tasks_without_a_waiter_take_effect() {
    let mut worker = Worker::new();
    let (member, session) = worker.caller();
    drop(calls(&member, 100, &Job::Take(2_000)));
    let pending = calls(&member, 300, &Job::Take(2_000));
    worker.loopback.close(session.id());
    drop(pending);
    worker.run(160);
    assert_eq!(worker.counts.done.load(Relaxed), 400);
}

#[test]
fn scheduled_tasks_never_give_way() {
    let mut worker = Worker::new();
    let (member, session) = worker.caller();
    (0..64).for_each(|_| drop(ready(member.schedule(Duration::ZERO, &Job::Take(3_000))).unwrap()));
    worker.run(2);
    worker.loopback.close(session.id());
    let mut wanted = pin!(worker.caller().0.execute(&Job::Take(0)));
    worker.run(40);
    assert!(poll(&mut wanted).is_ready());
    assert_eq!(worker.counts.done.load(Relaxed), 65);
}

#[test]
fn a_stuck_handler_gets_no_further_task_and_stops_no_other() {
    for (count, job) in [(600, HANG), (20, Job::Hang("x".repeat(100_000)))] {
        let mut worker = Worker::new();
        let calls = calls(&worker.caller().0, count, &job);
        worker.run(15);
        assert_eq!(worker.execute(&Double(4)), Poll::Ready(Ok(8)));
        assert_eq!(worker.counts.most.load(Relaxed), count.min(64));
        drop(calls);
        assert!(worker.runs_a_quick_job());
    }
}

#[test]
fn large_outputs_wait_for_a_slow_caller() {
    let mut worker = Worker::new();
    let (member, session) = worker.caller();
    let mut calls = calls(&member, 24, &Job::Return(1_000_000));
    worker.loopback.mute(session.id());
    worker.run(1);
    assert!(worker.runs_a_quick_job());
    worker.loopback.unmute(session.id());
    let last = calls[23].as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert!(last.is_pending(), "the output was in the outbox");
    worker.run(10);
    calls.into_iter().for_each(|call| assert_eq!(ready(call).map(|output| output.len()), Ok(1_000_000)));
}

#[test]
fn a_member_serves_although_an_unfinished_upgrade_rejects_its_reports() {
    let mut worker = Worker::on(crate::register(Registry::new()).as_of(Group::KIND, 13));
    assert!(worker.runs_a_quick_job());
}

#[test]
fn bytes_of_a_report_and_of_what_it_adds_to_snapshots() {
    use crate::group::state::table::TaskStage;
    use crate::group::state::{Serves, Serving};

    let stalls = Stalls { handlers: ["h".into()].into(), tasks: [Index(300)].into() };
    let report = Report { serve: Sequence(7), stalls: stalls.clone() };
    assert_eq!(postcard::to_allocvec(&report).unwrap(), b"\x07\x01\x01h\x01\xac\x02");
    let revoked = GroupEvent::Ended(GrantEvent::Revoked { through: Index(300) });
    assert_eq!(postcard::to_allocvec(&revoked).unwrap(), b"\x04\x01\xac\x02");
    let serving = Serving { serve: Sequence(7), names: ["n".into()].into() };
    let legacy = postcard::to_allocvec(&[Serves::Nothing, Serves::Legacy(serving.clone())]).unwrap();
    assert_eq!(legacy, postcard::to_allocvec(&[None, Some(&serving)]).unwrap());
    let state = (Serves::Reporting(serving, stalls), TaskStage::Orphaned, TaskStage::Held);
    assert_eq!(postcard::to_allocvec(&state).unwrap(), b"\x02\x07\x01\x01n\x01\x01h\x01\xac\x02\x03\x04");
}
