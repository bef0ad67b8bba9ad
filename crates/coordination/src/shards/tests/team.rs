//! A test fixture of members that use real handles over loopback sessions. The members make progress only
//! while a test lets the team settle.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::pending;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use atomix_resource::Session;
use atomix_testkit::loopback::{Loopback, ready};
use tokio::sync::oneshot;

use crate::register::loopback;
use crate::shards::*;

pub(super) const PATH: &str = "/shards";
/// The default grace period.
pub(super) const GRACE: Duration = Duration::from_secs(10);

type Outcome = Result<(), ShardsError>;

pub(super) struct Team {
    pub(super) loopback: Loopback,
    pub(super) operator: Arc<dyn Session>,
    pub(super) shards: DistributedShards<String>,
    processes: Vec<Process>,
    /// Each guard that a handler has got, with its process.
    guards: Rc<RefCell<Vec<(usize, Shard)>>>,
    /// The latest guard of each shard.
    latest: Rc<RefCell<BTreeMap<ShardId, Shard>>>,
}

struct Process {
    session: Arc<dyn Session>,
    run: Option<Pin<Box<dyn Future<Output = Outcome>>>>,
    stop: Option<oneshot::Sender<Departure>>,
    outcome: Option<Outcome>,
    is_frozen: bool,
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(super) async fn obedient(shard: Shard) -> HandlerResult {
    shard.stopping().await;
    Ok(())
}

pub(super) async fn deaf(_: Shard) -> HandlerResult {
    pending().await
}

impl Team {
    pub(super) fn new(layout: impl Into<Layout>) -> Self {
        Team::at(loopback(), layout)
    }

    pub(super) fn at(loopback: Loopback, layout: impl Into<Layout>) -> Self {
        let operator = loopback.session();
        let shards = ready(DistributedShards::open(&operator, PATH, layout)).unwrap();
        Team {
            loopback,
            operator,
            shards,
            processes: Vec::new(),
            guards: Rc::default(),
            latest: Rc::default(),
        }
    }

    pub(super) fn start(&mut self, name: &str) -> usize {
        self.start_with(name, |member| member, obedient)
    }

    pub(super) fn start_with(
        &mut self,
        name: &str,
        set: impl FnOnce(ShardMember) -> ShardMember,
        handler: impl AsyncFnOnce(Shard) -> HandlerResult + Clone + 'static,
    ) -> usize {
        self.start_in(self.loopback.session(), name, set, handler)
    }

    /// Starts a process, and returns its number. Its data is `process NUMBER`.
    pub(super) fn start_in(
        &mut self,
        session: Arc<dyn Session>,
        name: &str,
        set: impl FnOnce(ShardMember) -> ShardMember,
        handler: impl AsyncFnOnce(Shard) -> HandlerResult + Clone + 'static,
    ) -> usize {
        let number = self.processes.len();
        let layout = ready(self.shards.layout()).unwrap();
        let shards = ready(DistributedShards::open(&session, PATH, layout)).unwrap();
        let member = set(shards.member(name, &format!("process {number}")));
        let guards = self.guards.clone();
        let latest = self.latest.clone();
        let checked = async move |shard: Shard| {
            if let Some(earlier) = latest.borrow_mut().insert(shard.id().clone(), shard.clone()) {
                let is_over = earlier.valid_for().is_zero() && earlier.token() < shard.token();
                // The member would catch a panic, and start the handler again.
                if !is_over {
                    guards.borrow_mut().push((usize::MAX, earlier));
                }
            }
            guards.borrow_mut().push((number, shard.clone()));
            handler(shard).await
        };
        let (stop, stopped) = oneshot::channel();
        let run = Box::pin(member.run_until(async { stopped.await.unwrap() }, checked));
        self.processes.push(Process {
            session,
            run: Some(run),
            stop: Some(stop),
            outcome: None,
            is_frozen: false,
        });
        self.settle();
        number
    }

    /// Runs the processes until all of them wait.
    pub(super) fn settle(&mut self) {
        let woken = Arc::new(Woken(AtomicBool::new(true)));
        let waker = Waker::from(woken.clone());
        while woken.0.swap(false, Ordering::Relaxed) {
            self.loopback.settle();
            for process in self.processes.iter_mut().filter(|process| !process.is_frozen) {
                let Some(run) = &mut process.run else { continue };
                if let Poll::Ready(outcome) = run.as_mut().poll(&mut Context::from_waker(&waker)) {
                    process.outcome = Some(outcome);
                    process.run = None;
                }
            }
        }
        assert_eq!(self.starts(usize::MAX), 0, "a shard had two owners");
    }

    pub(super) fn advance(&mut self, time: Duration) {
        self.loopback.advance(time);
        self.settle();
    }

    pub(super) fn stop(&mut self, process: usize, departure: Departure) {
        self.processes[process].stop.take().unwrap().send(departure).unwrap();
        self.settle();
    }

    pub(super) fn freeze(&mut self, process: usize, is_frozen: bool) {
        self.processes[process].is_frozen = is_frozen;
        self.settle();
    }

    pub(super) fn drop_future(&mut self, process: usize) {
        self.processes[process].run = None;
        self.settle();
    }

    pub(super) fn expire(&mut self, process: usize) {
        self.loopback.expire(self.session(process).id());
        self.settle();
    }

    pub(super) fn session(&self, process: usize) -> Arc<dyn Session> {
        self.processes[process].session.clone()
    }

    pub(super) fn outcome(&self, process: usize) -> Option<Outcome> {
        self.processes[process].outcome.clone()
    }

    /// Returns how often the handler of a process has started.
    pub(super) fn starts(&self, process: usize) -> usize {
        self.guards.borrow().iter().filter(|(owner, _)| *owner == process).count()
    }

    /// Returns the valid guards of a process, in the order of their shards.
    pub(super) fn guards(&self, process: usize) -> Vec<Shard> {
        let all = self.guards.borrow();
        let valid = all.iter().filter(|(owner, guard)| *owner == process && !guard.valid_for().is_zero());
        let mut guards = Vec::from_iter(valid.map(|(_, guard)| guard.clone()));
        guards.sort_by_key(|guard| guard.id().clone());
        guards
    }

    pub(super) fn owned(&self, process: usize) -> Vec<ShardId> {
        self.guards(process).iter().map(|guard| guard.id().clone()).collect()
    }

    /// Returns the number of shards of each process.
    pub(super) fn counts(&self) -> Vec<usize> {
        (0..self.processes.len()).map(|process| self.guards(process).len()).collect()
    }

    pub(super) fn inspect(&self) -> Inspection {
        ready(self.shards.inspect()).unwrap()
    }
}
