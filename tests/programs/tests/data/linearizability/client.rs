//! The test application that makes random calls to a resource and records them.

use std::cell::{Cell, OnceCell, RefCell};
use std::fmt::Debug;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use atomix::{Atomix, Consistency, DistributedLock, Effect, Error, HasEffect, LockGuard, StreamEnd};
use atomix_sim::{World, mark, now};
use tokio::task::coop::unconstrained;

use super::history::{Call, History, Outcome, Role, Watch};
use super::search;
use super::table::{Change, Table};
use crate::data::item::Item;
use crate::data::program::{Program, Step, excuse, run};

/// A call that was submitted.
pub(crate) type Pending<'a, R = ()> = Pin<Box<dyn Future<Output = Step<R>> + 'a>>;

/// A resource under test, with the meaning of each method in the reference model.
pub(crate) trait Subject: Sized + 'static {
    /// Prefix of the marks.
    const KIND: &str;
    /// The methods that must succeed in some run, separated by white space.
    const METHODS: &str;

    async fn open(atomix: &Atomix) -> Step<Self>;

    /// Returns `None` if all reads are linearizable.
    fn reading(&self, _: Consistency) -> Option<Self> {
        None
    }

    /// Returns `None` if the resource has no fenced handle.
    fn guarded(&self, _: &LockGuard) -> Option<Self> {
        None
    }

    /// Submits a write of one command.
    fn write<'a>(&self, client: &'a Client<'_>) -> Pending<'a>;

    /// Submits a read of as much as one query returns.
    fn read<'a>(&self, client: &'a Client<'_>) -> Pending<'a>;

    /// Calls one of the other methods.
    async fn call(&self, client: &Client<'_>) -> Step;
}

/// Returns the marks of a subject, separated by white space.
pub(crate) fn marks_of<S: Subject>() -> String {
    S::METHODS.split_whitespace().map(|method| format!("{}.{method} ", S::KIND)).collect()
}

/// Calls a resource from all machines under faults, and checks the history.
pub(crate) fn check_subject<S: Subject>(world: &mut World) {
    let history = Rc::new(RefCell::new(History::default()));
    let recorded = history.clone();
    run(world, async move |program| {
        let subject = S::open(&program.atomix).await?;
        let lock = program.atomix.lock("/fence").await?;
        let client = Client::new(program, S::KIND, &recorded);
        program.repeat(async || client.step(&subject, &lock).await).await
    });
    search::check(&history.borrow());
}

/// Records the calls of one start of a program.
pub(crate) struct Client<'a> {
    pub(crate) program: &'a Program,
    kind: &'static str,
    history: &'a RefCell<History>,
    lane: usize,
    /// Consistency of the next read.
    consistency: Cell<Consistency>,
    /// Whether the last write may still be in progress.
    is_in_doubt: Cell<bool>,
    streams: RefCell<Vec<Stream>>,
}

/// The stream of a watch.
struct Stream {
    id: usize,
    method: &'static str,
    try_next: Box<dyn FnMut() -> Poll<Step<Change>>>,
}

impl<'a> Client<'a> {
    fn new(program: &'a Program, kind: &'static str, history: &'a RefCell<History>) -> Self {
        let lane = history.borrow().lanes.len();
        history.borrow_mut().lanes.push(Vec::new());
        let (consistency, is_in_doubt, streams) = Default::default();
        Client { program, kind, history, lane, consistency, is_in_doubt, streams }
    }

    /// Makes some calls. The last one is a linearizable read, so success shows progress.
    async fn step<S: Subject>(&self, subject: &S, lock: &DistributedLock) -> Step {
        match self.program.random(0..24) {
            0 => self.burst(subject).await?,
            1 => self.fence(subject, lock).await?,
            2..8 => subject.write(self).await?,
            _ => {}
        }
        let consistency = match self.program.random(0..4) {
            0 => Consistency::Sequential,
            // A causal read need not see a write that is still in progress.
            1 if !self.is_in_doubt.get() => Consistency::Causal,
            _ => Consistency::Linearizable,
        };
        self.reader(subject, consistency).as_ref().unwrap_or(subject).call(self).await?;
        subject.read(self.linearizable()).await
    }

    fn reader<S: Subject>(&self, subject: &S, consistency: Consistency) -> Option<S> {
        let reader = subject.reading(consistency);
        self.consistency.set(if reader.is_some() { consistency } else { Consistency::Linearizable });
        reader
    }

    /// Submits many writes at once, and a sequential read that must see them.
    async fn burst<S: Subject>(&self, subject: &S) -> Step {
        let mut calls: Vec<_> = (0..self.program.random(2..20)).map(|_| subject.write(self)).collect();
        calls.extend(self.reader(subject, Consistency::Sequential).map(|reader| reader.read(self)));
        let mut result = Ok(());
        for call in calls {
            result = result.and(call.await.inspect_err(excuse));
        }
        result
    }

    /// Writes as the holder of a lock, and again after the lock has had a later holder.
    async fn fence<S: Subject>(&self, subject: &S, lock: &DistributedLock) -> Step {
        let limit = Duration::from_millis(100);
        let Some(guard) = lock.try_lock_for(limit).await? else { return Ok(()) };
        let Some(fenced) = subject.guarded(&guard) else { return Ok(()) };
        fenced.write(self).await?;
        guard.unlock().await?;
        let Some(_later) = lock.try_lock_for(limit).await? else { return Ok(()) };
        let error = fenced.write(self).await.expect_err("a write with an old fencing token was done");
        if !error.to_string().starts_with("refused") {
            return Err(error);
        }
        assert!(error.is_not_done(), "{error:?}");
        self.mark("fenced");
        Ok(())
    }

    /// Declares that the next read is linearizable, whatever the consistency of the subject.
    pub(crate) fn linearizable(&self) -> &Self {
        self.consistency.set(Consistency::Linearizable);
        self
    }

    pub(crate) fn mark(&self, method: &str) {
        mark(&format!("{}.{method}", self.kind));
    }

    /// Returns an item that no other call writes. Its id tells its key, which is below 10. Few are large.
    pub(crate) fn item(&self, key: i64, large_kib: usize) -> Item {
        let kib = if self.program.one_in(20) { large_kib } else { 0 };
        Item { id: self.program.serial() * 10 + key, kib }
    }

    /// Records a submitted write. `model` applies it to the reference model, and returns the right reply.
    pub(crate) fn write<'b, R: Clone + Debug + PartialEq + 'static>(
        &'b self,
        method: &'static str,
        call: impl Future<Output = Result<R, impl Into<Error>>> + 'b,
        model: impl Fn(&mut Table) -> R + 'static,
    ) -> Pending<'b, R> {
        self.record(method, Role::Write, false, call, model)
    }

    /// Records a submitted read of the subject's consistency.
    pub(crate) fn read<'b, R: Clone + Debug + PartialEq + 'static>(
        &'b self,
        method: &'static str,
        call: impl Future<Output = Result<R, impl Into<Error>>> + 'b,
        model: impl Fn(&Table) -> R + 'static,
    ) -> Pending<'b, R> {
        let may_be_stale = self.consistency.take() != Consistency::Linearizable;
        self.record(method, Role::Read, may_be_stale, call, move |table| model(table))
    }

    /// Records a read of a local copy, which is as good as a causal read.
    pub(crate) async fn read_copy<R: Clone + Debug + PartialEq + 'static>(
        &self,
        method: &'static str,
        reply: R,
        model: impl Fn(&Table) -> R + 'static,
    ) -> Step {
        if !self.is_in_doubt.get() {
            self.consistency.set(Consistency::Causal);
            self.read(method, async { Step::Ok(reply) }, model).await?;
        }
        Ok(())
    }

    /// Records the registration of a watch, and keeps its stream. `next` returns the stream's next change.
    pub(crate) async fn watch<S: 'static>(
        &self,
        method: &'static str,
        keys: Range<i64>,
        call: impl Future<Output = Result<S, impl Into<Error>>>,
        next: impl AsyncFn(&mut S) -> Step<Change> + 'static,
    ) -> Step {
        let id = self.history.borrow().watches.len();
        let watch = Watch { lane: self.lane, keys, seen: Vec::new(), complete_through: 0 };
        self.history.borrow_mut().watches.push(watch);
        let register = async {
            let mut stream = call.await.map_err(Into::into)?;
            let try_next = Box::new(move || {
                pin!(unconstrained(next(&mut stream))).poll(&mut Context::from_waker(Waker::noop()))
            });
            let mut streams = self.streams.borrow_mut();
            streams.insert(0, Stream { id, method, try_next });
            streams.truncate(2);
            Step::Ok(())
        };
        self.record("register", Role::Watch(id), false, register, |_| ()).await
    }

    fn record<'b, R: Clone + Debug + PartialEq + 'static>(
        &'b self,
        method: &'static str,
        role: Role,
        may_be_stale: bool,
        call: impl Future<Output = Result<R, impl Into<Error>>> + 'b,
        model: impl Fn(&mut Table) -> R + 'static,
    ) -> Pending<'b, R> {
        let reply = Rc::new(OnceCell::new());
        let recorded = reply.clone();
        let mut history = self.history.borrow_mut();
        let position = history.lanes[self.lane].len();
        let began = if may_be_stale { 0 } else { history.tick() };
        let stale = if may_be_stale { " (may be stale)" } else { "" };
        history.lanes[self.lane].push(Call {
            text: format!("{:.3?} {} {method}{stale}", now(), self.program.process.name()),
            began,
            outcome: if role == Role::Write { Outcome::Unknown } else { Outcome::NotDone },
            role,
            apply: Box::new(move |table| {
                let right = model(table);
                recorded.get().is_none_or(|reply| *reply == right)
            }),
        });
        Box::pin(async move {
            let result = call.await.map_err(Into::into);
            self.complete(position, &result);
            let value = result?;
            self.mark(method);
            Ok(reply.get_or_init(|| value).clone())
        })
    }

    /// Records the result of a call. After a write, also records the events that have arrived.
    fn complete(&self, position: usize, result: &Step<impl Debug>) {
        let mut history = self.history.borrow_mut();
        let tick = history.tick();
        let call = &mut history.lanes[self.lane][position];
        call.text += &format!(" returns {result:?} at {:.3?}", now());
        call.outcome = match (result.as_ref().map_err(HasEffect::effect), call.role) {
            (Ok(_), _) => Outcome::Done(tick),
            (Err(Effect::Unknown), Role::Write) => Outcome::Unknown,
            (Err(Effect::NotDone), _) | (Err(Effect::Unknown), Role::Watch(_)) => Outcome::NotDone,
            (Err(effect), _) => panic!("this call can't fail with the effect {effect:?}: {}", call.text),
        };
        match (call.role, call.outcome) {
            (Role::Write, Outcome::Unknown) => self.is_in_doubt.set(true),
            (Role::Write, Outcome::Done(_)) => {
                self.is_in_doubt.set(false);
                let watches = &mut history.watches;
                self.streams
                    .borrow_mut()
                    .retain_mut(|stream| self.drain(stream, &mut watches[stream.id], position));
            }
            _ => {}
        }
    }

    /// Takes all changes out of a stream, after the write at `position`. Returns whether the stream goes on.
    fn drain(&self, stream: &mut Stream, watch: &mut Watch, position: usize) -> bool {
        while let Poll::Ready(change) = (stream.try_next)() {
            match change {
                Ok(change) => watch.seen.push(change),
                Err(end) => {
                    assert_ne!(
                        end,
                        Error::StreamEnded(StreamEnd::Lagged),
                        "a reader that keeps up has lagged"
                    );
                    assert!(
                        self.program.atomix.session_end().is_some(),
                        "a stream ends in its session: {end}"
                    );
                    return false;
                }
            }
        }
        if watch.seen.len() > 1 {
            self.mark(stream.method);
        }
        watch.complete_through = position;
        true
    }
}
