//! Tracks the grants of a bound session, and how long each one is promised to the caller.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use atomix::resource::LocalTime;
use tokio::sync::watch;

use super::acquiring::GrantRequest;
use super::held::{Held, Report};
use super::{Name, SessionRequest};
use crate::holding::grant::{Cause, Ending, Grant, Kind, LostGrant, Renewal, shorten_for_drift};
use crate::holding::refusals::{self, lost};
use crate::holding::rejection::Rejection;
use crate::json::milliseconds;
use crate::problem::{Code, Problem, Result};

/// How many ended takes a session remembers in order to recognize retries. It also remembers this many takes
/// that returned nothing.
const MAX_ENDED_TAKES: usize = 1_024;

#[derive(Default)]
pub(super) struct Grants {
    last_number: u64,
    by_number: BTreeMap<u64, Entry>,
    ended: VecDeque<EndedTake>,
    /// Hashes of the names of takes that returned nothing. They are separate from `ended` so that an idle
    /// worker's polls don't evict the stored reports.
    empty: VecDeque<u64>,
    hasher: RandomState,
}

struct Entry {
    name: Name,
    terms: String,
    /// The grant's original number. Each repeated `PUT` assigns a higher one.
    first_number: u64,
    /// The guard, or `None` once a lost grant has been released.
    held: Option<Held>,
    /// The latest time, on the gateway's clock, until which the caller may rely on the grant.
    promised_until: LocalTime,
    /// Why the grant was lost, and when the gateway noticed.
    loss: Option<(Cause, LocalTime)>,
}

struct EndedTake {
    number: u64,
    /// A hash of the take's name. `place` is a hash of only its kind and path. Storing the strings instead
    /// could take megabytes.
    name: u64,
    place: u64,
    /// How the caller ended the grant, and the cluster's response. `None` if the grant was lost.
    report: Option<(&'static str, Reported)>,
}

/// The cluster's eventual response to a report. All retries of the caller's request share it.
#[derive(Clone)]
struct Reported(watch::Receiver<Option<Result<bool>>>);

impl Reported {
    /// Runs `report` in a separate task, so that it continues even if the caller disconnects or its request
    /// times out.
    fn follow(report: Report) -> Self {
        let (sender, receiver) = watch::channel(None);
        tokio::spawn(async move { sender.send_replace(Some(report.await)) });
        Reported(receiver)
    }

    async fn answer(mut self) -> Result<bool> {
        let answer = self.0.wait_for(Option::is_some).await.ok().and_then(|answer| answer.clone());
        answer.unwrap_or_else(|| Err(Problem::new(Code::OutcomeUnknown, "this server is stopping")))
    }
}

impl Grants {
    pub(super) fn has_guards(&self) -> bool {
        self.by_number.values().any(|entry| entry.held.is_some())
    }

    pub(super) fn len(&self) -> usize {
        self.by_number.values().filter(|entry| entry.held.is_some()).count()
    }

    /// Returns the number and the terms of the grant with this name, unless it is lost.
    pub(super) fn find(&self, name: &Name) -> Option<(u64, &str)> {
        let found = self.by_number.iter().find(|(_, entry)| entry.loss.is_none() && entry.name == *name);
        found.map(|(number, entry)| (*number, &*entry.terms))
    }

    /// Rejects a take whose idempotency key was already used. A delayed duplicate would otherwise take a task
    /// that no caller is expecting.
    pub(super) fn check_unused(&self, name: &Name) -> Result<()> {
        let hash = self.hasher.hash_one(name);
        let is_used = || {
            self.empty.contains(&hash)
                || self.ended.iter().any(|ended| ended.name == hash)
                || self.by_number.values().any(|entry| entry.name == *name)
        };
        if name.key.is_some() && is_used() {
            return Err(refusals::key_used());
        }
        Ok(())
    }

    /// Marks a take's key as used, because the caller is being told that the take returned nothing.
    pub(super) fn note_empty(&mut self, name: &Name) {
        if self.check_unused(name).is_ok() {
            if self.empty.len() == MAX_ENDED_TAKES {
                self.empty.pop_front();
            }
            self.empty.push_back(self.hasher.hash_one(name));
        }
    }

    /// Assigns a new number to a grant, so that a release that was sent earlier can't end it.
    fn renumber(&mut self, number: u64) -> u64 {
        self.last_number += 1;
        let entry = self.by_number.remove(&number);
        self.by_number.extend(entry.map(|entry| (self.last_number, entry)));
        self.last_number
    }

    /// Rejects `number` if the session still holds the grant but a later `PUT` renumbered it.
    fn check_newest(&self, kind: Kind, path: &str, number: u64) -> Result<(), Rejection> {
        if self.by_number.contains_key(&number) {
            return Ok(());
        }
        let has_had_number = |entry: &Entry| {
            entry.name.kind == kind && entry.name.path == path && entry.first_number <= number
        };
        let mut later = self.by_number.range(number..);
        let Some((&newest, _)) = later.find(|(_, entry)| entry.held.is_some() && has_had_number(entry))
        else {
            return Ok(());
        };
        Err(refusals::renumbered(newest, path))
    }

    /// Returns `true` if the record of how this grant ended may have been evicted.
    fn is_forgotten(&self, number: u64) -> bool {
        self.ended.len() == MAX_ENDED_TAKES && self.ended.iter().all(|ended| ended.number != number)
    }

    /// Detects lost grants, and releases those whose promises have expired. Returns the next time at which a
    /// promise expires.
    pub(super) fn sweep(&mut self, cluster: &dyn atomix::Session, ttl: Duration) -> Option<LocalTime> {
        let now = cluster.now();
        let mut forgotten = Vec::new();
        for (number, entry) in &mut self.by_number {
            entry.note_loss(cluster);
            let Some((_, noticed)) = entry.loss.filter(|_| entry.promised_until <= now) else { continue };
            if let Some(held) = entry.held.take() {
                held.abandon();
            }
            // Remember the loss for two TTLs, so that a caller that renews on time is told more than once.
            if noticed + ttl + ttl <= now {
                forgotten.push(*number);
            }
        }
        for number in forgotten {
            self.remove(number, None);
        }
        self.by_number.values().map(|entry| entry.promised_until).filter(|time| now < *time).min()
    }

    pub(super) fn abandon_all(&mut self) {
        self.by_number.values_mut().filter_map(|entry| entry.held.take()).for_each(Held::abandon);
    }

    fn remove(&mut self, number: u64, report: Option<(&'static str, Reported)>) {
        let Some(Entry { name, .. }) = self.by_number.remove(&number) else { return };
        if name.kind.is_taken() {
            if self.ended.len() == MAX_ENDED_TAKES {
                self.ended.pop_front();
            }
            let place = self.hasher.hash_one((name.kind, &*name.path));
            self.ended.push_back(EndedTake { number, name: self.hasher.hash_one(&name), place, report });
        }
    }

    fn entry(&mut self, kind: Kind, path: &str, number: u64) -> Result<Option<&mut Entry>> {
        let place = self.hasher.hash_one((kind, path));
        let is_elsewhere = self.ended.iter().any(|ended| ended.number == number && ended.place != place);
        let is_known = (1..=self.last_number).contains(&number) && !is_elsewhere;
        match self.by_number.get_mut(&number) {
            Some(entry) if entry.name.kind == kind && entry.name.path == path => Ok(Some(entry)),
            None if is_known => Ok(None),
            _ => Err(refusals::no_such_grant(number, path)),
        }
    }

    /// Ends a grant and returns the resulting report, or the original report if this is a retry. Returns
    /// `None` if there is no report because the grant is already gone.
    fn end(&mut self, kind: Kind, path: &str, number: u64, ending: Ending) -> Result<Option<Reported>> {
        let how = ending.name();
        let Some(entry) = self.entry(kind, path, number)? else {
            let earlier = self.ended.iter().find(|ended| ended.number == number);
            return match earlier.and_then(|ended| ended.report.clone()) {
                Some((earlier, _)) if earlier != how => Err(refusals::reported_before(number, earlier)),
                report => Ok(report.map(|(_, report)| report)),
            };
        };
        // Don't leave the group for a lost membership. The session may have joined again, and leaving would
        // end the new membership.
        let is_former_member = kind == Kind::Membership && entry.loss.is_some();
        let held = entry.held.take().filter(|_| !is_former_member);
        let report = held.map(|held| Reported::follow(held.end(ending)));
        self.remove(number, report.clone().map(|report| (how, report)));
        Ok(report)
    }
}

impl Entry {
    fn note_loss(&mut self, cluster: &dyn atomix::Session) {
        if self.loss.is_none() {
            self.loss =
                self.held.as_ref().and_then(|held| held.loss(cluster)).map(|cause| (cause, cluster.now()));
        }
    }
}

impl SessionRequest {
    /// Returns the latest time until which the gateway may promise anything in this session.
    fn horizon(&self) -> LocalTime {
        let cluster = &self.session.cluster;
        cluster.valid_until().min(cluster.now() + self.session.ttl)
    }

    /// Converts a deadline on the gateway's clock to the caller's `valid_for_ms`.
    ///
    /// The caller counts from before the request arrived. With the allowance for drift, its validity
    /// therefore expires before `until`, even if its clock is slow.
    fn validity(&self, until: LocalTime) -> u64 {
        milliseconds(shorten_for_drift(until.since(self.arrived)))
    }

    /// Promises a grant to the caller, or returns `None` if the grant is lost (L25).
    fn promise_entry(&self, number: u64, entry: &mut Entry) -> Option<Grant> {
        // Marking the session as outlived stops the client from asking the cluster to close it. This must
        // happen before we read the validity, which the client clears before it asks. That way, either the
        // client never asks, or the promise has a duration of zero.
        self.session.cluster.set_outlived(true);
        let horizon = self.horizon();
        entry.note_loss(&*self.session.cluster);
        let held = entry.held.as_mut().filter(|_| entry.loss.is_none())?;
        held.note_promise();
        let until = held.deadline().map_or(horizon, |deadline| deadline.min(horizon));
        entry.promised_until = entry.promised_until.max(until);
        let mut grant = held.describe(number, entry.name.kind, &entry.name.path);
        grant.valid_for_ms = self.validity(until);
        grant.idempotency_key.clone_from(&entry.name.key);
        Some(grant)
    }

    /// Promises one grant, and includes the value of an item or task in the result.
    fn promise(&self, grants: &mut Grants, number: u64) -> Result<Grant> {
        let entry = grants.by_number.get_mut(&number).ok_or_else(|| lost(number))?;
        let mut grant = self.promise_entry(number, entry).ok_or_else(|| lost(number))?;
        grant.data = entry.held.as_ref().and_then(Held::data);
        Ok(grant)
    }

    /// Records and promises a new grant. If the grant is already lost, it is dropped without using up an
    /// attempt.
    pub(super) fn promise_new(
        &self,
        grants: &mut Grants,
        wanted: &GrantRequest,
        held: Held,
    ) -> Result<Grant> {
        grants.last_number += 1;
        let number = grants.last_number;
        let entry = Entry {
            name: wanted.name.clone(),
            terms: wanted.terms.clone(),
            first_number: number,
            held: Some(held),
            promised_until: LocalTime::ZERO,
            loss: None,
        };
        grants.by_number.insert(number, entry);
        self.promise(grants, number).inspect_err(|_| drop(grants.by_number.remove(&number)))
    }

    /// Promises an existing grant in response to a repeated request.
    ///
    /// Most grants get a new number, because the `PUT` may start the caller's next job while the previous
    /// job's release is still in flight. A take keeps its number, because its key is never reused for another
    /// job.
    pub(super) fn promise_again(&self, grants: &mut Grants, number: u64) -> Result<Grant> {
        let mut grant = self.promise(grants, number)?;
        if !grant.kind.is_taken() {
            grant.grant = grants.renumber(number);
        }
        Ok(grant)
    }

    /// Renews the promises for the session and all of its grants.
    pub(in crate::holding) async fn renew(&self) -> Result<Renewal> {
        // Fail early if there is no leader, so that the caller has time to retry.
        self.confirmed(self.session.ttl / 4).await?;
        let mut state = self.session.open_state()?;
        state.is_promised = true;
        let mut renewal =
            Renewal { valid_for_ms: self.validity(self.horizon()), grants: Vec::new(), lost: Vec::new() };
        for (&grant, entry) in &mut state.grants.by_number {
            renewal.grants.extend(self.promise_entry(grant, entry));
            let Name { kind, path, .. } = &entry.name;
            renewal.lost.extend(entry.loss.map(|(cause, _)| LostGrant {
                grant,
                kind: *kind,
                path: path.clone(),
                cause,
            }));
        }
        Ok(renewal)
    }

    /// Releases a grant. Succeeds even if the grant is already gone.
    pub(in crate::holding) async fn release(
        &self,
        kind: Kind,
        path: &str,
        number: u64,
    ) -> Result<(), Rejection> {
        let report = {
            let grants = &mut self.session.open_state()?.grants;
            grants.check_newest(kind, path, number)?;
            grants.end(kind, path, number, Ending::Release)?
        };
        let Some(report) = report else { return Ok(()) };
        match self.in_time(report.answer()).await {
            Err(problem) if problem.code != Code::Deleted => {
                // The client keeps retrying a release, so we can never report it as *not done*.
                let detail = format!(
                    "the release wasn't confirmed, but the grant will be released when the session ends, \
                     if not sooner: {}",
                    problem.detail
                );
                Err(Problem::new(Code::OutcomeUnknown, detail).into())
            }
            _ => Ok(()),
        }
    }

    /// Reports that an item or task is done or has failed.
    pub(in crate::holding) async fn finish(
        &self,
        kind: Kind,
        path: &str,
        number: u64,
        ending: Ending,
    ) -> Result<(), Rejection> {
        let report = {
            let grants = &mut self.session.open_state()?.grants;
            match grants.end(kind, path, number, ending)? {
                Some(report) => report,
                None if grants.is_forgotten(number) => return Err(refusals::forgotten(number)),
                None => return Err(lost(number).into()),
            }
        };
        if self.in_time(report.answer()).await? { Ok(()) } else { Err(lost(number).into()) }
    }

    /// Extends a task's visibility timeout.
    pub(in crate::holding) async fn extend(&self, path: &str, number: u64, by: Duration) -> Result<Grant> {
        let kept_until = self.session.cluster.now() + shorten_for_drift(by);
        let extending = match self.session.open_state()?.grants.entry(Kind::Task, path, number)? {
            Some(Entry { held: Some(Held::Task(claim, _)), .. }) => claim.task().attempt().extend(by),
            _ => return Err(lost(number)),
        };
        if !self.in_time(async { Ok(extending.await?) }).await? {
            return Err(lost(number));
        }
        let mut state = self.session.open_state()?;
        if let Some(Entry { held: Some(Held::Task(_, deadlines)), .. }) =
            state.grants.by_number.get_mut(&number)
        {
            deadlines.visibility_timeout =
                deadlines.visibility_timeout.map(|visibility_timeout| visibility_timeout.max(kept_until));
        }
        self.promise(&mut state.grants, number)
    }
}
