//! A naive model of everything that grants permits, and random steps against it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::register::loopback;
use atomix_resource::grant::{GrantEvent, Granting, Refusal, Verdict, Wait};
use atomix_resource::{Call, Handle, Registry, Sequence, SessionId, Sharing, Subscription};
use atomix_testkit::loopback::{Loopback, ready};
use proptest::prelude::*;

/// What a client does.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Request(u32, Wait),
    /// The request at this place leaves, if it is the client's own: the granted ones first, then those that
    /// wait.
    Leave(usize),
    Advance(u64),
    EndSession,
    /// Sets the number of permits.
    Resize(u32),
}

/// Steps of three clients, in which requests want one of these numbers of permits.
pub(crate) fn steps(wants: &'static [u32]) -> impl Strategy<Value = Vec<(usize, Step)>> {
    prop::collection::vec((0usize..3, step(wants)), 1..60)
}

/// As [`steps`]. Some of them set the number of permits to one of these numbers.
pub(crate) fn resizing_steps(numbers: &'static [u32]) -> impl Strategy<Value = Vec<(usize, Step)>> {
    let step = prop_oneof![5 => step(numbers), 1 => prop::sample::select(numbers).prop_map(Step::Resize)];
    prop::collection::vec((0usize..3, step), 1..60)
}

fn step(wants: &'static [u32]) -> impl Strategy<Value = Step> {
    let wait = prop_oneof![
        1 => Just(Wait::No),
        2 => (0u64..3_000).prop_map(Wait::Milliseconds),
        3 => Just(Wait::Forever),
    ];
    prop_oneof![
        5 => (prop::sample::select(wants), wait).prop_map(|(wants, wait)| Step::Request(wants, wait)),
        4 => (0usize..5).prop_map(Step::Leave),
        1 => (0u64..2_000).prop_map(Step::Advance),
        1 => Just(Step::EndSession),
    ]
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    pub(crate) session: SessionId,
    sequence: Sequence,
    pub(crate) wants: u32,
    until: Option<u64>,
}

/// What must have been granted, and which requests wait.
#[derive(Debug)]
pub(crate) struct Model {
    pub(crate) total: u32,
    pub(crate) granted: Vec<Request>,
    pub(crate) waiting: Vec<Request>,
    received: BTreeMap<SessionId, Vec<(Sequence, Verdict<()>)>>,
}

impl Model {
    pub(crate) fn free(&self) -> u32 {
        self.total.saturating_sub(self.granted.iter().map(|request| request.wants).sum())
    }

    fn reply(&mut self, request: Request, verdict: Verdict<()>) {
        self.received.entry(request.session).or_default().push((request.sequence, verdict));
    }

    fn request(&mut self, request: Request, waits: bool) -> Verdict<()> {
        if request.wants > self.total {
            return Verdict::Refused(Refusal::TooMany);
        }
        if self.waiting.is_empty() && request.wants <= self.free() {
            self.granted.push(request);
            return Verdict::Granted(());
        }
        if !waits {
            return Verdict::Refused(Refusal::Held);
        }
        self.waiting.push(request);
        Verdict::Waiting
    }

    fn remove(&mut self, is_leaving: impl Fn(&Request) -> bool) {
        self.granted.retain(|request| !is_leaving(request));
        self.waiting.retain(|request| !is_leaving(request));
        while let Some(first) = self.waiting.first().copied().filter(|first| first.wants <= self.free()) {
            self.waiting.remove(0);
            self.granted.push(first);
            self.reply(first, Verdict::Granted(()));
        }
    }

    fn resize(&mut self, total: u32) {
        self.total = total;
        for request in self.waiting.clone().into_iter().filter(|request| request.wants > total) {
            self.reply(request, Verdict::Refused(Refusal::TooMany));
        }
        self.waiting.retain(|request| request.wants <= total);
        self.remove(|_| false);
    }

    fn advance(&mut self, now: u64) {
        let due = |request: &&Request| request.until.is_some_and(|until| until <= now);
        while let Some(late) = self.waiting.iter().filter(due).min_by_key(|late| late.until).copied() {
            self.reply(late, Verdict::Refused(Refusal::TimedOut));
            self.remove(|request| request.sequence == late.sequence && request.session == late.session);
        }
    }
}

/// A resource that grants permits.
pub(crate) trait Subject: Granting<Grant = (), Event = GrantEvent<()>> {
    fn request(
        handle: &Handle<Self>,
        permits: u32,
        wait: Wait,
        numbered: impl FnMut(Sequence),
    ) -> Call<Verdict<()>>;

    /// Sets the number of permits, and returns the former one.
    fn resize(_: &Handle<Self>, _total: u32) -> u32 {
        unreachable!("{} has a fixed capacity", Self::KIND)
    }

    /// What clients can see of the resource is what the model has.
    fn check(handle: &Handle<Self>, model: &Model);
}

type Received = Arc<Mutex<Vec<(Sequence, Verdict<()>)>>>;

struct Client<S> {
    handle: Handle<S>,
    received: Received,
    _events: Subscription,
}

fn client<S: Subject>(loopback: &Loopback, configuration: &S::Configuration) -> Client<S> {
    let handle = ready(Handle::<S>::open(&loopback.session(), "/r", configuration, Sharing::Shared)).unwrap();
    let received = Received::default();
    let sink = received.clone();
    let events = handle.events(move |_, event| match event {
        Ok(GrantEvent::Decided { request, verdict }) => sink.lock().unwrap().push((request, verdict)),
        other => panic!("{other:?}"),
    });
    Client { handle, received, _events: events }
}

/// Takes the steps with a resource that has `total` permits, and with the model.
pub(crate) fn run<S: Subject>(total: u32, configuration: &S::Configuration, steps: Vec<(usize, Step)>) {
    let loopback = loopback();
    let mut model = Model { total, granted: Vec::new(), waiting: Vec::new(), received: BTreeMap::new() };
    // Keeps the resource when all others have closed it.
    let observer = client::<S>(&loopback, configuration);
    let mut clients = [0; 3].map(|_| client::<S>(&loopback, configuration));
    for (number, step) in steps {
        let Client { handle, .. } = &clients[number];
        let session = handle.session().id();
        match step {
            Step::Request(wants, wait) => {
                let mut sequence = Sequence::ZERO;
                let (_, verdict) =
                    ready(S::request(handle, wants, wait, |number| sequence = number)).unwrap();
                let limit = if let Wait::Milliseconds(limit) = wait { Some(limit) } else { None };
                let until = limit.map(|limit| loopback.applied().1.0 + limit);
                let waits = !matches!(wait, Wait::No | Wait::Milliseconds(0));
                assert_eq!(verdict, model.request(Request { session, sequence, wants, until }, waits));
            }
            Step::Leave(place) => {
                let all = model.granted.iter().chain(&model.waiting);
                let named = all.copied().nth(place).filter(|request| request.session == session);
                let leaving = named.map_or(Sequence(1), |request| request.sequence);
                ready(handle.command(&S::Leave::from(leaving))).unwrap();
                model.remove(|request| (request.session, request.sequence) == (session, leaving));
            }
            Step::Advance(milliseconds) => {
                loopback.advance(Duration::from_millis(milliseconds));
                model.advance(loopback.applied().1.0);
            }
            Step::Resize(total) => {
                assert_eq!(S::resize(handle, total), model.total);
                model.resize(total);
            }
            Step::EndSession => {
                loopback.close(session);
                model.remove(|request| request.session == session);
                clients[number] = client::<S>(&loopback, configuration);
            }
        }
        loopback.snapshot_and_restore(crate::register(Registry::new()));
        S::check(&observer.handle, &model);
        for Client { handle, received, .. } in &clients {
            let expected = model.received.get(&handle.session().id()).cloned().unwrap_or_default();
            assert_eq!(*received.lock().unwrap(), expected);
        }
    }
    loopback.assert_undone();
}
