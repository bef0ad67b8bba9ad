//! Tests shard members over HTTP, next to a Rust member and an operator, under random faults (L20, L31).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use atomix::shards::{Departure, Shard};
use atomix::{Atomix, Revocation};
use atomix_programs::{coarse_if_small, fault_time, simulate_known};
use atomix_sim::{Process, Result, mark, now};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::model::{Model, Phase, Reliance, WHOLE};
use crate::request::{Reply, Request};
use crate::rival::FASTEST;
use crate::{CALLERS, deploy};

const PATH: &str = "/shards";
const COUNT: u32 = 8;
const MARKS: &[&str] = &[
    "shard",
    "shard in Rust",
    "shard recalled",
    "shard lost",
    "shard failed",
    "handler hung",
    "polled at another gateway",
    "member handed over",
    "member restarted",
    "member fell silent",
    "member removed",
    "session ended",
];

#[test]
fn l31_no_two_members_own_a_shard_within_their_validity() {
    simulate_known(MARKS, 12, &[0], |world| {
        coarse_if_small(world);
        let model = Rc::new(Model::default());
        deploy(world);
        let shared = model.clone();
        world.processes(CALLERS, async move |process| run_member(&process, &shared).await);
        let shared = model.clone();
        world.processes(["rival"], async move |process| run_rival(&process, &shared).await);
        world.run_with_faults(fault_time());

        model.begin(Phase::Calm);
        let deadline = now() + Duration::from_secs(120);
        world.run_for(Duration::from_secs(5));
        while let Some(shard) = (0..COUNT).find(|shard| !model.has_worked_on(*shard)) {
            assert!(now() < deadline, "nobody works on shard {shard} after the faults");
            world.run_for(Duration::from_millis(250));
        }
        model.begin(Phase::Rest);
        world.complete("auditor", Duration::from_secs(90), async move |process| {
            let atomix = process.atomix().await?;
            let deadline = now() + Duration::from_secs(60);
            while let Some(participant) = atomix.participants_at(PATH).await?.first() {
                assert!(now() < deadline, "silent members have left {participant:?}");
                sleep(Duration::from_millis(500)).await;
            }
            Ok(())
        });
    });
}

/// Runs a Rust member, and intervenes as an operator.
async fn run_rival(process: &Process, model: &Model) -> Result {
    let atomix = process.atomix().await?;
    let handler = async |shard: Shard| {
        mark("shard in Rust");
        let token = Some(shard.token().into());
        let reliance = model.acquire(format!("shard {}", shard.id()), "rival".into(), WHOLE, token);
        while !shard.is_stopping() {
            // A Rust guard can lose its validity early, so only check the present moment for an overlap.
            model.rely(reliance, now() + shard.valid_for().div_f64(FASTEST));
            model.release(reliance);
            model.note_work(shard.id().number().expect("a number"));
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    };
    let operate = async {
        while model.phase() != Phase::Rest {
            sleep(Duration::from_millis(process.random(0..3_000))).await;
            if model.phase() == Phase::Faults {
                let _ = intervene(process, &atomix).await;
            }
        }
        Departure::HandOver
    };
    atomix.shards::<()>(PATH, COUNT).await?.member("rival", &()).run_until(operate, handler).await?;
    pending().await
}

async fn intervene(process: &Process, atomix: &Atomix) -> Result {
    let shards = atomix.shards::<()>(PATH, COUNT).await?;
    let Some(owner) = shards.owner(process.random(0..COUNT.into()) as u32).await? else { return Ok(()) };
    let (one, all) = (Revocation::new().token(owner.token()), Revocation::new().session(owner.session()));
    match process.random(0..8) {
        _ if owner.member() == "rival" => {}
        0 => drop(atomix.end_session(owner.session()).await?),
        1 => drop(shards.remove(owner.member()).await?),
        2 => drop(atomix.revoke(PATH, all.grace(Duration::ZERO)).await?),
        3 => drop(atomix.revoke(PATH, all.grace(Duration::from_secs(60))).await?),
        _ => drop(atomix.revoke(PATH, one.grace(Duration::from_secs(60))).await?),
    }
    Ok(())
}

/// Joins in one session after the other.
async fn run_member(process: &Process, model: &Model) -> Result {
    while model.phase() != Phase::Rest {
        let ttl_ms = [1_000, 2_000, 4_000, 8_000][process.random(0..4) as usize];
        let body = json!({"ttl_ms": ttl_ms}).to_string();
        let request = Request { line: "POST /v1/sessions".into(), headers: String::new(), body };
        let Some(reply) = request.send(process, Duration::from_secs(3)).await else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        assert_eq!(reply.status, 201, "{reply:?}");
        let headers = format!("atomix-session: {}\r\n", reply.json["session"].as_str().expect("an id"));
        let member = Member { process, model, headers, opened_at: reply.gateway, jobs: RefCell::default() };
        if member.live().await.is_err() {
            mark("session ended");
        }
    }
    pending().await
}

/// The session has ended.
struct Ended;

/// The work on one shard.
struct Job {
    reliance: Reliance,
    /// The true time at which the handler returns, once it was asked to.
    ends: Option<Duration>,
}

/// A member that follows the manual, except that its handlers keep relying on lost shards while they may.
struct Member<'a> {
    process: &'a Process,
    model: &'a Model,
    headers: String,
    opened_at: &'static str,
    /// The jobs by their grant numbers.
    jobs: RefCell<BTreeMap<u64, Job>>,
}

impl Member<'_> {
    async fn live(&self) -> Result<(), Ended> {
        let joining =
            json!({"name": self.process.name(), "layout": COUNT, "grace_ms": 1_000, "stop_timeout_ms": 0});
        let mut join = self.request(format!("PUT /v1/shards/members{PATH}"), joining.to_string());
        join.headers += "idempotency-key: join\r\n";
        let membership = self.persist(&join).await?;
        assert_eq!(membership.status, 200, "{membership:?}");
        let life = async {
            sleep(self.millis(20_000)).await;
            while self.model.phase() == Phase::Calm {
                sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            polled = self.poll() => polled.map(|()| mark("member removed"))?,
            Err(ended) = self.release_finished() => return Err(ended),
            () = life => {}
        }
        if self.model.phase() == Phase::Rest || self.one_in(3) {
            mark("member fell silent");
            return Ok(());
        }
        let is_restart = self.one_in(2);
        let mut grant = membership.json["grant"].clone();
        while grant.is_u64() {
            let leave = format!("DELETE /v1/shards/members{PATH}?grant={grant}&restart={is_restart}");
            // A late copy of the join may have changed the number.
            grant = self.persist(&self.request(leave, String::new())).await?.json["grant"].clone();
        }
        mark(if is_restart { "member restarted" } else { "member handed over" });
        // The handlers still own their shards.
        sleep(self.millis(1_000)).await;
        self.jobs.borrow().values().for_each(|job| self.model.release(job.reliance));
        self.persist(&self.request("DELETE /v1/sessions/current".into(), String::new())).await.map(drop)
    }

    /// Polls until the session is no longer a member. The polls also renew the session.
    async fn poll(&self) -> Result<(), Ended> {
        let (mut version, mut newest) = (String::new(), 0);
        loop {
            let poll = format!("POST /v1/shards/poll{PATH}?wait_ms=2000&after={version}");
            let reply = self.persist(&self.request(poll, String::new())).await?;
            assert_eq!(reply.status, 200, "{reply:?}");
            if reply.gateway != self.opened_at {
                mark("polled at another gateway");
            }
            newest = self.follow(&reply, newest);
            if reply.json["state"] == "left" {
                return Ok(());
            }
            version = reply.json["version"].as_str().expect("a version").into();
        }
    }

    /// Starts, extends and stops jobs. `seen` and the result are the highest grant number so far.
    fn follow(&self, reply: &Reply, seen: u64) -> u64 {
        let (jobs, mut newest) = (&mut *self.jobs.borrow_mut(), seen);
        let list = |name: &str| reply.json[name].as_array().expect("a list").iter();
        let number = |grant: &Value| grant["grant"].as_u64().expect("a number");
        for grant in list("shards").chain(list("lost")).filter(|grant| number(grant) > seen) {
            mark("shard");
            newest = newest.max(number(grant));
            let (shard, token) = (format!("shard {}", grant["shard"]), grant["token"].as_u64());
            let reliance = self.model.acquire(shard, self.process.name(), WHOLE, token);
            jobs.insert(number(grant), Job { reliance, ends: None });
        }
        let is_rough = self.model.phase() == Phase::Faults;
        for (own, job) in jobs {
            let Some(grant) = list("shards").find(|grant| number(grant) == *own) else {
                mark("shard lost");
                job.ends = Some(self.model.valid_until(job.reliance) + self.millis(500));
                continue;
            };
            self.model.rely(job.reliance, reply.valid_until(grant));
            self.model.note_work(grant["shard"].as_u64().expect("a number") as u32);
            if job.ends.is_none() && grant["is_stopping"] == true {
                let hangs = is_rough && self.one_in(4);
                mark(if hangs { "handler hung" } else { "shard recalled" });
                job.ends = Some(now() + self.millis(if hangs { 20_000 } else { 500 }));
            } else if job.ends.is_none() && is_rough && self.one_in(40) {
                job.ends = Some(now());
            }
        }
        newest
    }

    async fn release_finished(&self) -> Result<(), Ended> {
        loop {
            let is_over = |job: &Job| job.ends.is_some_and(|ends| ends <= now());
            let finished = self.jobs.borrow_mut().extract_if(.., |_, job| is_over(job)).next();
            let Some((grant, job)) = finished else {
                sleep(Duration::from_millis(100)).await;
                continue;
            };
            self.model.release(job.reliance);
            let request = if self.model.phase() == Phase::Faults && self.one_in(3) {
                mark("shard failed");
                self.request(format!("POST /v1/shards/fail{PATH}?grant={grant}"), r#"{"error": "e"}"#.into())
            } else {
                self.request(format!("DELETE /v1/shards/holder{PATH}?grant={grant}"), String::new())
            };
            let reply = self.persist(&request).await?;
            assert_eq!(reply.status, 204, "{reply:?}");
        }
    }

    /// Repeats a request until it has an answer. Sometimes a late copy goes to another gateway, or the member
    /// gives up on an attempt early.
    async fn persist(&self, request: &Request) -> Result<Reply, Ended> {
        const PATIENCE: Duration = Duration::from_secs(4);
        loop {
            let is_rough = self.model.phase() == Phase::Faults && self.one_in(5);
            if is_rough && self.one_in(2) {
                let (copy, process, delay) = (request.clone(), *self.process, self.millis(3_000));
                tokio::spawn(async move {
                    sleep(delay).await;
                    copy.send(&process, PATIENCE).await;
                });
            }
            match request.send(self.process, if is_rough { self.millis(300) } else { PATIENCE }).await {
                Some(reply) if reply.status == 410 => return Err(Ended),
                Some(reply) => return Ok(reply),
                None => sleep(self.millis(100)).await,
            }
        }
    }

    fn request(&self, line: String, body: String) -> Request {
        Request { line, headers: self.headers.clone(), body }
    }

    fn millis(&self, below: u64) -> Duration {
        Duration::from_millis(self.process.random(0..below))
    }

    fn one_in(&self, count: u64) -> bool {
        self.process.random(0..count) == 0
    }
}
