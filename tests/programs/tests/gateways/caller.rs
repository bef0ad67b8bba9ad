//! An HTTP caller that follows the manual, and checks every response against the API's guarantees.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use atomix_sim::{Process, Result, mark, now};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::model::{Model, Phase, Reliance, WHOLE};
use crate::request::{Reply, Request};

pub(crate) const LOCK: &str = "/lock";
const SEMAPHORE: &str = "/semaphore";
pub(crate) const ELECTION: &str = "/election";
pub(crate) const TASKS: &str = "/tasks";
pub(crate) const PATHS: [&str; 4] = [LOCK, SEMAPHORE, ELECTION, TASKS];
/// The label of the callers' sessions.
pub(crate) const LABEL: &str = "simulated caller";
const CURRENT: &str = "/v1/sessions/current";

/// The session has ended.
struct Ended;

/// A grant in use.
struct Job {
    reliance: Reliance,
    token: Value,
    /// The true time of its answer. An earlier renewal says nothing about it.
    since: Duration,
}

struct Session<'a> {
    process: &'a Process,
    model: &'a Model,
    id: String,
    number: u64,
    ttl: Duration,
    opened_at: &'static str,
    valid_until: Cell<Duration>,
    jobs: RefCell<BTreeMap<&'static str, Job>>,
}

/// Opens one session after the other.
pub(crate) async fn run(process: &Process, model: &Model) -> Result {
    while model.phase() != Phase::Rest {
        let ttl_ms = [1_000, 2_000, 4_000, 8_000][process.random(0..4) as usize];
        let body = json!({"ttl_ms": ttl_ms, "label": LABEL}).to_string();
        let request = Request { line: "POST /v1/sessions".into(), headers: String::new(), body };
        let Some(reply) = request.send(process, Duration::from_secs(3)).await else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        assert_eq!(reply.status, 201, "{reply:?}");
        let session = Session {
            process,
            model,
            id: reply.json["session"].as_str().expect("an id").into(),
            number: reply.json["number"].as_u64().expect("a number"),
            ttl: Duration::from_millis(ttl_ms),
            opened_at: reply.gateway,
            valid_until: Cell::new(reply.valid_until(&reply.json)),
            jobs: RefCell::default(),
        };
        session.live().await;
    }
    pending().await
}

impl Session<'_> {
    async fn live(&self) {
        let contend = async |path| -> Result<(), Ended> {
            loop {
                sleep(self.millis(1_000)).await;
                if path == TASKS { self.work().await? } else { self.hold(path).await? }
            }
        };
        let life = async {
            sleep(self.millis(20_000)).await;
            while self.model.phase() == Phase::Calm {
                sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            Err(Ended) = async {
                tokio::try_join!(self.renew(), contend(LOCK), contend(SEMAPHORE), contend(ELECTION), contend(TASKS))
            } => return mark("session ended"),
            () = life => {}
        }
        if self.model.phase() == Phase::Rest || self.one_in(2) {
            return mark("caller fell silent");
        }
        self.jobs.borrow().values().for_each(|job| self.model.release(job.reliance));
        self.valid_until.set(Duration::ZERO);
        if let Ok(reply) = self.persist(&self.request(format!("DELETE {CURRENT}"))).await {
            assert_eq!(reply.status, 204, "{reply:?}");
        }
    }

    fn millis(&self, below: u64) -> Duration {
        Duration::from_millis(self.process.random(0..below))
    }

    fn one_in(&self, count: u64) -> bool {
        self.process.random(0..count) == 0
    }

    fn is_targeted(&self) -> bool {
        self.model.targeted.borrow().contains(&self.number)
    }

    fn request(&self, line: String) -> Request {
        Request { line, headers: format!("atomix-session: {}\r\n", self.id), body: String::new() }
    }

    /// Sends a request once. Sometimes a copy goes to another gateway, or the caller gives up early.
    async fn send(&self, request: &Request, patience: Duration) -> Result<Option<Reply>, Ended> {
        let is_rough = self.model.phase() == Phase::Faults && self.one_in(5);
        if is_rough && self.one_in(2) {
            let (copy, process, delay) = (request.clone(), *self.process, self.millis(3_000));
            tokio::spawn(async move {
                sleep(delay).await;
                copy.send(&process, patience).await;
            });
        }
        let reply = request.send(self.process, if is_rough { self.millis(300) } else { patience }).await;
        if reply.as_ref().is_some_and(|reply| reply.status == 410) {
            assert!(
                self.valid_until.get() <= now() || self.is_targeted(),
                "ended within its validity: {reply:?}"
            );
            return Err(Ended);
        }
        Ok(reply)
    }

    /// Repeats a request until it has an answer.
    async fn persist(&self, request: &Request) -> Result<Reply, Ended> {
        loop {
            match self.send(request, Duration::from_secs(4)).await? {
                Some(reply) => return Ok(reply),
                None => sleep(self.millis(100)).await,
            }
        }
    }

    async fn renew(&self) -> Result<(), Ended> {
        loop {
            let Some(reply) = self.send(&self.request(format!("PUT {CURRENT}")), self.ttl / 3).await? else {
                sleep(self.millis(100)).await;
                continue;
            };
            assert_eq!(reply.status, 200, "{reply:?}");
            if reply.gateway != self.opened_at {
                mark("renewed at another gateway");
            }
            self.valid_until.set(reply.valid_until(&reply.json));
            self.follow(&reply);
            sleep(self.ttl / 4).await;
        }
    }

    /// Extends the validity of each job. A job whose grant is revoked goes on relying on its last one.
    fn follow(&self, renewal: &Reply) {
        for (path, job) in self.jobs.borrow().iter().filter(|(_, job)| job.since < renewal.sent) {
            let is_own = |grant: &&Value| grant["path"] == *path && grant["token"] == job.token;
            match renewal.json["grants"].as_array().expect("a list").iter().find(is_own) {
                Some(grant) => self.model.rely(job.reliance, renewal.valid_until(grant)),
                None if self.is_targeted() => mark("revoked"),
                None => {
                    assert!(!self.model.is_valid(job.reliance), "{path} is lost in its validity: {renewal:?}")
                }
            }
        }
    }

    fn begin(&self, path: &'static str, resource: String, weight: u32, reply: &Reply) -> Reliance {
        let token = reply.json["token"].clone();
        let holder = format!("{} in session {}", self.process.name(), self.number);
        let reliance = self.model.acquire(resource, holder, weight, token.as_u64());
        self.model.rely(reliance, reply.valid_until(&reply.json));
        self.jobs.borrow_mut().insert(path, Job { reliance, token, since: now() });
        reliance
    }

    fn end(&self, path: &str) {
        self.model.release(self.jobs.borrow_mut().remove(path).expect("a job").reliance);
    }

    /// Holds the lock, a permit or the leadership for a while.
    async fn hold(&self, path: &'static str) -> Result<(), Ended> {
        // The session's kind of lock stays the same, because a late copy may still have the lock.
        let (route, query, weight, name) = match path {
            LOCK if self.number.is_multiple_of(3) => ("locks/holder", "&shared=true", 1, "share"),
            LOCK => ("locks/holder", "", WHOLE, "lock"),
            SEMAPHORE => ("semaphores/holder", "&permits=2", WHOLE / 2, "permit"),
            _ => ("elections/leader", "", WHOLE, "leadership"),
        };
        let key = format!("idempotency-key: {}\r\n", self.process.random(0..u64::MAX));
        let reply = loop {
            let wait_ms = [0, 500, 3_000][self.process.random(0..3) as usize];
            let mut request = self.request(format!("PUT /v1/{route}{path}?wait_ms={wait_ms}{query}"));
            request.headers += &key;
            let reply = self.persist(&request).await?;
            if reply.status == 200 {
                break reply;
            }
            if reply.code() != "already-held" {
                assert_eq!(reply.code(), "held", "{reply:?}");
            } else if reply.json["grant"].is_u64() {
                // A late copy of an earlier job's request has acquired the grant.
                self.release(route, path, reply.json["grant"].clone()).await?;
            }
            if wait_ms > 0 && self.model.phase() == Phase::Faults && self.one_in(2) {
                // Other requests pass this one. The caller returns before or after it has lost its place.
                mark("turn skipped");
                sleep(self.millis(3_000)).await;
            }
            sleep(self.millis(100)).await;
        };
        mark(name);
        if now() > reply.sent + Duration::from_millis(200) {
            mark("granted after a wait");
        }
        self.begin(path, path.into(), weight, &reply);
        sleep(self.millis(if self.model.phase() == Phase::Faults && self.one_in(4) { 6_000 } else { 600 }))
            .await;
        self.end(path);
        self.release(route, path, reply.json["grant"].clone()).await?;
        self.model.note_success(self.process.name(), path);
        Ok(())
    }

    async fn release(&self, route: &str, path: &str, mut number: Value) -> Result<(), Ended> {
        loop {
            let reply =
                self.persist(&self.request(format!("DELETE /v1/{route}{path}?grant={number}"))).await?;
            if reply.status == 204 {
                return Ok(());
            }
            assert!(reply.code() == "refused" && reply.json["grant"].is_u64(), "{reply:?}");
            mark("late release refused");
            number = reply.json["grant"].clone();
        }
    }

    /// Takes a task, and reports a result.
    async fn work(&self) -> Result<(), Ended> {
        let mut take =
            self.request(format!("POST /v1/tasks/take{TASKS}?wait_ms={}", self.process.random(0..3) * 1_000));
        take.headers += &format!("idempotency-key: {}\r\n", self.process.random(0..u64::MAX));
        let reply = self.persist(&take).await?;
        if reply.status != 200 {
            // A copy has ended the take, or the task has passed the patience before the caller saw it.
            assert!(reply.status == 204 || reply.code() == "refused", "{reply:?}");
            return Ok(());
        }
        mark("task");
        let task = reply.json["task"].as_u64().expect("an id");
        let done = self.model.done.borrow().get(&task).copied();
        assert!(done.is_none_or(|done| reply.sent < done), "task {task} runs after it was done: {reply:?}");
        let reliance = self.begin(TASKS, format!("task {task}"), WHOLE, &reply);
        if self.one_in(4) {
            let again = self.persist(&take).await?;
            let is_same = again.json["fence"] == reply.json["fence"];
            assert!(
                is_same || (again.status != 200 && !self.model.is_valid(reliance)),
                "{again:?} after {reply:?}"
            );
            mark("take repeated");
        }
        sleep(self.millis(if self.one_in(8) { 6_000 } else { 500 })).await;
        let valid_until = self.model.valid_until(reliance);
        self.end(TASKS);
        let verb = ["done", "commit", "fail", "release"][self.process.random(0..4) as usize];
        if verb == "commit" {
            return self.commit(task, &reply.json, valid_until).await;
        }
        let report = self.request(format!("POST /v1/tasks/{verb}{TASKS}?grant={}", reply.json["grant"]));
        let reply = self.persist(&report).await?;
        if reply.status != 204 {
            assert!(
                reply.code() == "lost" && valid_until <= now(),
                "task {task} is lost in its validity: {reply:?}"
            );
        } else if verb == "done" {
            self.note_done(task);
        }
        Ok(())
    }

    /// Completes a task in a transaction, which also adds 1 to a counter of this take.
    async fn commit(&self, task: u64, take: &Value, valid_until: Duration) -> Result<(), Ended> {
        let counter = format!("/commits/{}", take["token"]);
        let effects = [
            json!({"op": "long add", "path": counter, "value": 1}),
            json!({"op": "tasks done", "path": TASKS, "token": take["token"]}),
        ];
        let request = Request {
            line: "POST /v1/transactions".into(),
            headers: format!("idempotency-key: {counter}\r\n"),
            body: json!({"then": effects}).to_string(),
        };
        self.model.commits.borrow_mut().insert(counter.clone(), (task, None));
        let reply = self.persist(&request).await?;
        self.model.commits.borrow_mut().insert(counter, (task, Some(reply.status == 200)));
        if reply.status == 200 {
            mark("task committed");
            self.note_done(task);
        } else {
            assert_eq!(reply.json["unmet"], "then[1]", "{reply:?}");
            assert!(
                valid_until <= now() || self.is_targeted(),
                "task {task} is lost within its validity: {reply:?}"
            );
        }
        Ok(())
    }

    fn note_done(&self, task: u64) {
        assert_eq!(self.model.done.borrow_mut().insert(task, now()), None, "task {task} is done twice");
        self.model.note_success(self.process.name(), TASKS);
    }
}
