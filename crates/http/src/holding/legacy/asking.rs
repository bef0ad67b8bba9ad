//! Requests each kind of grant for a bound session, using the resource's handle.

use std::sync::Arc;
use std::time::Duration;

use atomix::resource::LocalTime;
use atomix::resource::encoding::Any;
use atomix::{
    DistributedLeaderElection as Election, DistributedLock, DistributedMembershipGroup,
    DistributedReadWriteLock, DistributedSemaphore, QueueSettings, Session, Sharing,
};
use futures_util::FutureExt;

use super::acquiring::{FirstAnswer, GrantRequest};
use super::held::{Claim, Deadlines, Held, extend_for_drift};
use super::item::Items;
use super::{Name, SessionRequest};
use crate::callers::Client;
use crate::holding::grant::{Grant, Wanted, shorten_for_drift};
use crate::problem::Result;
use crate::queues::TaskQueue;

type Group = DistributedMembershipGroup<Any>;

/// The bounds on how long a single take command waits for a queue.
const MIN_ROUND: Duration = Duration::from_millis(100);
const MAX_ROUND: Duration = Duration::from_secs(60);

impl SessionRequest {
    /// Acquires a grant, or returns `None` if none became available in time.
    pub(in crate::holding) async fn acquire(
        &self,
        path: &str,
        wanted: Wanted,
        wait_ms: Option<u64>,
    ) -> Result<Option<Grant>> {
        let name = Name { kind: wanted.kind(), path: path.into(), key: wanted.key() };
        let terms = match &wanted {
            Wanted::Lock { is_shared } => is_shared.to_string(),
            Wanted::Permits { count, .. } => count.to_string(),
            Wanted::Leadership { data } => data.as_ref().map(Any::to_string).unwrap_or_default(),
            Wanted::Membership { id, .. } => format!("{id:?}"),
            Wanted::Item { .. } | Wanted::Task { .. } => String::new(),
        };
        let new_data = match &wanted {
            Wanted::Membership { data, .. } if self.has_asked_for(&name) => Some(data.clone()),
            _ => None,
        };
        let asking = ask(self.client(), path.into(), wanted);
        let grant = self.acquire_with(GrantRequest { name, terms, wait_ms }, asking).await?;
        if let Some(data) = new_data.filter(|_| grant.is_some()) {
            let replace = async {
                let group: Group = self.client().atomix.get(path).await?;
                Ok(group.set_data(&data).await?)
            };
            self.in_time(replace).await?;
        }
        Ok(grant)
    }
}

async fn ask(client: Arc<Client>, path: String, wanted: Wanted) -> Result<FirstAnswer> {
    let (atomix, path) = (&client.atomix, &*path);
    match wanted {
        Wanted::Lock { is_shared: false } => client.create(path, ask_exclusive).await,
        Wanted::Lock { is_shared: true } => client.create(path, ask_shared).await,
        Wanted::Permits { permits, count } => {
            let semaphore: DistributedSemaphore = atomix.open(path, &permits, Sharing::Shared).await?;
            let held = semaphore.try_acquire(count).await?.map(Held::Permits);
            Ok(FirstAnswer::or_wait(held, async move { Ok(Held::Permits(semaphore.acquire(count).await?)) }))
        }
        Wanted::Leadership { data } => {
            client.create(path, |election| campaign(election, data.as_ref())).await
        }
        Wanted::Membership { id, data } => {
            // Don't use a cached handle, because the membership lasts as long as the handle does.
            let group: Group = atomix.get(path).await?;
            let member = match id {
                Some(id) => group.join_as(&id, &data).await?,
                None => group.join_with(&data).await?,
            };
            Ok(FirstAnswer::Granted(Held::Membership(group, member.id().into())))
        }
        Wanted::Item { .. } => {
            let session = atomix.session().await?;
            client.create(path, |items| Source::Items(items).ask(session.clone())).await
        }
        Wanted::Task { .. } => {
            let session = atomix.session().await?;
            client.create(path, |tasks| Source::Tasks(tasks).ask(session.clone())).await
        }
    }
}

async fn ask_exclusive(lock: DistributedLock) -> Result<FirstAnswer> {
    let guard = lock.try_lock().await?;
    Ok(FirstAnswer::or_wait(guard.map(Held::Lock), async move { Ok(Held::Lock(lock.lock().await?)) }))
}

async fn ask_shared(lock: DistributedReadWriteLock) -> Result<FirstAnswer> {
    let guard = lock.try_read().await?;
    Ok(FirstAnswer::or_wait(guard.map(Held::Share), async move { Ok(Held::Share(lock.read().await?)) }))
}

async fn campaign(election: Election, data: Option<&Any>) -> Result<FirstAnswer> {
    let mut candidacy = match data {
        Some(data) => election.on_election_with(data).await?,
        None => election.on_election().await?,
    };
    // The reply to the candidacy already told the client whether it is the leader, so don't wait.
    let leadership = candidacy.next().now_or_never().transpose()?;
    let wait = async move { Ok(Held::Leadership(candidacy.next().await?)) };
    Ok(FirstAnswer::or_wait(leadership.map(Held::Leadership), wait))
}

/// A handle to a queue of items or tasks.
enum Source {
    Items(Items),
    Tasks(TaskQueue),
}

impl Source {
    async fn settings(&self) -> Result<QueueSettings> {
        Ok(match self {
            Source::Items(items) => items.queue.inspect().await?.settings,
            Source::Tasks(tasks) => tasks.inspect().await?.settings,
        })
    }

    /// Makes one attempt to take an item or task.
    ///
    /// The queue doesn't report when it delivered the item, so the visibility timeout and time limit must be
    /// counted from the start of the attempt. To leave most of that time for the caller, an attempt only
    /// waits for about a quarter of the shorter one.
    async fn take(&self, session: &dyn Session, may_wait: bool) -> Result<Option<Held>> {
        let before = self.settings().await?;
        let times = before.get_patience().into_iter().chain(before.get_time_limit());
        let round = times.min().map_or(MAX_ROUND, |time| (time / 4).clamp(MIN_ROUND, MAX_ROUND));
        let wait = if may_wait { round } else { Duration::ZERO };
        let asked = session.now();
        let none = Deadlines::default();
        let held = match self {
            Source::Items(items) => items.take_for(wait).await?.map(|item| Held::Item(Box::new(item), none)),
            Source::Tasks(tasks) => {
                tasks.take_for(wait).await?.map(|task| Held::Task(Claim::new(task), none))
            }
        };
        let Some(mut held) = held else { return Ok(None) };
        let received = session.now();
        // Read the settings again, because an operator may have changed them during the wait.
        let after = self.settings().await?;
        let end = |time: fn(&QueueSettings) -> Option<Duration>| -> Option<LocalTime> {
            let shortest = time(&before).into_iter().chain(time(&after)).min()?;
            Some(asked + shorten_for_drift(shortest))
        };
        let visibility_timeout = end(QueueSettings::get_patience);
        match &mut held {
            Held::Item(item, deadlines) => {
                deadlines.visibility_timeout = visibility_timeout;
                let longest = before.get_patience().max(after.get_patience());
                item.overdue = longest.map(|time| received + extend_for_drift(time));
            }
            Held::Task(_, deadlines) => {
                *deadlines = Deadlines { visibility_timeout, limit: end(QueueSettings::get_time_limit) };
            }
            _ => {}
        }
        Ok(Some(held))
    }

    async fn ask(self, session: Arc<dyn Session>) -> Result<FirstAnswer> {
        let held = self.take(&*session, false).await?;
        Ok(FirstAnswer::or_wait(held, async move {
            loop {
                if let Some(held) = self.take(&*session, true).await? {
                    return Ok(held);
                }
            }
        }))
    }
}
