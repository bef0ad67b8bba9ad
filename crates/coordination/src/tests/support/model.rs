//! A simple model of resources that grant permits, and random operations to check a real resource against it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::register::loopback;
use atomix_resource::grant::{GrantEvent, Granting, Refusal, Verdict, Wait};
use atomix_resource::{Caller, Index, Operation, Registry, Sequence, SessionId, StateSize, memory};
use test_histories::{Client, State, Step};

/// Draws how long a request waits.
pub(crate) fn wait(step: &Step) -> Wait {
    let limited = Wait::Milliseconds(step.below(6) * 500);
    step.pick(&[Wait::No, limited, limited, Wait::Forever, Wait::Forever, Wait::Forever])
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
    pub(crate) is_resized: bool,
    pub(crate) granted: Vec<Request>,
    pub(crate) waiting: Vec<Request>,
    received: BTreeMap<SessionId, Vec<GrantEvent<()>>>,
}

impl Model {
    pub(crate) fn free(&self) -> u32 {
        self.total.saturating_sub(self.granted.iter().map(|request| request.wants).sum())
    }

    fn reply(&mut self, request: Request, verdict: Verdict<()>) {
        let decided = GrantEvent::Decided { request: request.sequence, verdict };
        self.received.entry(request.session).or_default().push(decided);
    }

    /// Takes the last command of a client as a request, and returns its verdict.
    pub(crate) fn request<S: Subject>(&mut self, client: &Client<S>, wants: u32, wait: Wait) -> Verdict<()> {
        let now = client.handle.session().now().0 / 1_000;
        let until = if let Wait::Milliseconds(limit) = wait { Some(now + limit) } else { None };
        let request = Request { session: client.session(), sequence: client.sequence(), wants, until };
        if request.wants > self.total {
            return Verdict::Refused(Refusal::TooMany);
        }
        if self.waiting.is_empty() && request.wants <= self.free() {
            self.granted.push(request);
            return Verdict::Granted(());
        }
        if matches!(wait, Wait::No | Wait::Milliseconds(0)) {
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

    /// Returns a request of the session: the granted ones first.
    fn request_of(&self, session: SessionId, nth: usize) -> Option<Sequence> {
        let mut own = self.granted.iter().chain(&self.waiting).filter(|request| request.session == session);
        own.nth(nth).map(|request| request.sequence)
    }

    fn leave<S: Subject>(&mut self, client: &Client<S>, leaving: Sequence) {
        let is_named = |request: &Request| (request.session, request.sequence) == (client.session(), leaving);
        let exists = self.granted.iter().chain(&self.waiting).any(is_named);
        assert_eq!(client.run(S::Leave::from(leaving)), exists);
        self.remove(is_named);
    }

    pub(crate) fn resize(&mut self, total: u32) {
        self.is_resized = true;
        self.total = total;
        for request in self.waiting.clone().into_iter().filter(|request| request.wants > total) {
            self.reply(request, Verdict::Refused(Refusal::TooMany));
        }
        self.waiting.retain(|request| request.wants <= total);
        self.remove(|_| false);
    }

    fn compare_state<S: Subject>(&self, state: &State<S>, client: &Client<S>) {
        let requests = self.granted.len() + self.waiting.len();
        let node = if self.granted.is_empty() { 0 } else { memory::node::<(Caller, (Index, u32))>() };
        let expected = StateSize::of_requests(requests).with_memory(requests * memory::REQUEST + node);
        assert_eq!(state.size(), expected);
        assert!(requests == 0 || !state.0.is_idle());
        assert_eq!(state.0.held_tokens().map(|tokens| tokens.len()), Some(self.granted.len()));
        let own =
            self.granted.iter().chain(&self.waiting).filter(|request| request.session == client.session());
        assert_eq!(state.participations(client.session()), own.count());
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
pub(crate) trait Subject:
    Granting<Grant = (), Event = GrantEvent<()>, Leave: Operation<Reply = bool>>
{
    /// Takes a step that only this kind has.
    fn take(client: &Client<Self>, model: &mut Model, step: &Step);

    /// What clients can see of the resource is what the model has.
    fn check(client: &Client<Self>, model: &Model);
}

/// Takes the steps with a resource that has `total` permits, and with the model.
pub(crate) fn run<S: Subject>(total: u32, configuration: &S::Configuration, steps: &[Step]) {
    let loopback = loopback();
    let mut model = Model {
        total,
        is_resized: false,
        granted: Vec::new(),
        waiting: Vec::new(),
        received: BTreeMap::new(),
    };
    let mut clients = [0; 3].map(|_| Client::<S>::open(&loopback, configuration));
    let first_size = clients[0].size();
    for step in steps {
        let client = &mut clients[step.index(3)];
        match step.name {
            "Leave" => {
                let request = model.request_of(client.session(), step.pick(&[0, 0, 0, 1, 2]));
                model.leave(client, step.request(request));
            }
            "Advance" => {
                loopback.advance(Duration::from_millis(step.below(8) * 250));
                model.advance(loopback.applied().1.0);
            }
            "EndSession" => {
                loopback.close(client.session());
                model.remove(|request| request.session == client.session());
                *client = Client::open(&loopback, configuration);
            }
            _ => S::take(client, &mut model, step),
        }
        let snapshot = loopback.snapshot_and_restore(crate::register(Registry::new()));
        if step.one_in(8) {
            model.compare_state(&State::read(&snapshot), client);
        }
        S::check(client, &model);
        for client in &clients {
            assert_eq!(client.events(), model.received.remove(&client.session()).unwrap_or_default());
        }
    }
    for client in &clients {
        while let Some(request) = model.request_of(client.session(), 0) {
            model.leave(client, request);
        }
    }
    clients[0].assert_size(first_size);
    loopback.assert_undone();
}
