//! Sends a handle's calls to the servers, unless the [forecast](super::forecast) can reject them.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::grant::{Denied, Refusal, Requests, Verdict, Wait, in_one_session};
use atomix_resource::{Consistency, Handle, LocalTime, ResourceError};
use futures_lite::future::yield_now;
use parking_lot::Mutex;

use super::forecast::{Forecast, Step, Ticket};
use super::own_id::OwnId;
use super::{Decision, measuring};
use crate::rate_limiter::error::RateLimitError;
use crate::rate_limiter::op::{Acquire, Call, Peek, PeekCall, Ruling};
use crate::rate_limiter::rate::milliseconds;
use crate::rate_limiter::state::RateLimiter;
use crate::waiting::unless;

/// How long a timed wait may overrun its limit. Giving up exactly on time would waste the permits of a call
/// that is served at the last moment.
const GRACE: Duration = Duration::from_secs(1);

/// The state that all of a client's handles to one limiter share.
pub(super) struct Shared {
    pub(super) requests: Arc<Requests<RateLimiter>>,
    pub(super) forecast: Mutex<Forecast>,
    pub(super) own_ids: Mutex<OwnIds>,
}

/// Whether the cluster can store an [`OwnId`] cheaply. Until the upgrade from 0.2.0 is finished, it would keep
/// every single one for a minute.
#[derive(Clone, Copy, Default)]
pub(super) enum OwnIds {
    #[default]
    Unknown,
    UnsupportedAt(LocalTime),
    Supported,
}

/// How long the client assumes that an unfinished upgrade remains unfinished.
const UPGRADE_RECHECK: Duration = Duration::from_secs(10);

impl Shared {
    pub(super) fn handle(&self) -> &Handle<RateLimiter> {
        self.requests.handle()
    }

    pub(super) fn now(&self) -> LocalTime {
        self.handle().session().now()
    }

    /// Counts a decided call in the metrics.
    pub(super) fn count(&self, is_permitted: bool) {
        measuring::count(&**self.handle().session(), self.handle().path(), is_permitted);
    }

    /// Immediately reads a call's bucket. If the servers need a second read, its ticket is returned too.
    pub(super) fn read(
        self: &Arc<Self>,
        call: Call,
    ) -> impl Future<Output = Result<(Ruling, Option<Ticket>), ResourceError>> + Send + use<> {
        let (shared, read) =
            (self.clone(), self.handle().query(&PeekCall { call }, Consistency::Linearizable));
        async move {
            match read.await {
                // Until the upgrade from 0.2.0 is finished, a key has only one bucket.
                Err(ResourceError::NotUnderstood { .. }) => {
                    let (peek, now) = (Peek { key: call.key, id: call.id }, shared.now());
                    let ticket = shared.forecast.lock().read(&call, now);
                    Ok((shared.handle().query(&peek, Consistency::Linearizable).await?.1, Some(ticket)))
                }
                read => Ok((read?.1, None)),
            }
        }
    }

    /// Decides a call that may wait for `limit`.
    pub(super) async fn decide(
        self: &Arc<Self>,
        call: Call,
        limit: Duration,
    ) -> Result<Decision, RateLimitError> {
        let (acquire, start) = (Acquire { call, wait_ms: milliseconds(limit) }, self.now());
        let patience = limit.saturating_add(GRACE);
        let mut step = self.forecast.lock().begin(&acquire, start);
        let ticket = loop {
            match step {
                Step::Write(ticket) => break ticket,
                Step::Read(ticket) => {
                    step = Box::pin(self.read_first(&acquire, ticket, start + patience)).await?
                }
                Step::Return(decision) => {
                    // A loop of rejected calls must not keep the runtime from running other tasks.
                    yield_now().await;
                    return Ok(decision);
                }
            }
        };
        let ruling = if limit.is_zero() {
            self.write(&acquire).await
        } else {
            let left = milliseconds(patience.saturating_sub(self.now().since(start)));
            Box::pin(self.wait_in_line(call, Wait::Milliseconds(left.max(1)))).await
        };
        let now = self.now();
        match ruling {
            Ok(ruling) => Ok(self.forecast.lock().after_write(&acquire, ticket, ruling, now)),
            Err(Denied::Refused(Refusal::TimedOut)) => Ok(Decision::rejected(0, GRACE, GRACE)),
            Err(denied) => Err(RateLimitError::of(denied)),
        }
    }

    /// Reads the call's bucket, and returns the next step. A call that may wait gives up at `until`.
    async fn read_first(
        self: &Arc<Self>,
        acquire: &Acquire,
        ticket: Ticket,
        until: LocalTime,
    ) -> Result<Step, ResourceError> {
        let (session, may_wait) = (self.handle().session(), acquire.wait_ms > 0);
        let time_up = async { if may_wait { session.sleep_until(until).await } else { pending().await } };
        let (read, now) = (unless(time_up, self.read(acquire.call)).await, self.now());
        let mut forecast = self.forecast.lock();
        match read {
            Some(Ok((read, later))) => Ok(forecast.after_read(acquire, later.unwrap_or(ticket), read, now)),
            // The read only saves a write, and a write that waits can outlast the session.
            Some(Err(_)) if may_wait => Ok(forecast.write(&acquire.call, now)),
            Some(Err(error)) => Err(error),
            None => Ok(Step::Return(Decision::rejected(0, GRACE, GRACE))),
        }
    }

    /// Sends a call that doesn't wait.
    async fn write(&self, acquire: &Acquire) -> Result<Ruling, Denied> {
        match self.handle().command(acquire).await?.1 {
            Verdict::Granted(ruling) => Ok(ruling),
            Verdict::Refused(refusal) => Err(Denied::Refused(refusal)),
            Verdict::Waiting => Err(ResourceError::Undecodable.into()),
        }
    }

    /// Sends a call that may wait, and sends it again in each new session. `patience` includes [`GRACE`].
    pub(super) async fn wait_in_line(&self, mut call: Call, mut patience: Wait) -> Result<Ruling, Denied> {
        let start = self.now();
        // The permits may be granted just as the session ends, so the servers must recognize the repetition.
        let needs_id = call.id.is_none();
        let may_repeat = !needs_id || self.supports_own_ids(call).await;
        let own = (needs_id && may_repeat).then(|| OwnId::new(&**self.handle().session())).flatten();
        call.id = call.id.or(own.as_ref().map(|own| own.id));
        if let Wait::Milliseconds(left) = &mut patience {
            *left = left.saturating_sub(milliseconds(self.now().since(start))).max(1);
        }
        let attempt = |left, until| {
            let wait_ms = match left {
                Wait::No => 0,
                Wait::Milliseconds(left) => left.saturating_sub(milliseconds(GRACE)),
                Wait::Forever => u64::MAX,
            };
            self.requests.pass(&Acquire { call, wait_ms }, until)
        };
        let waiting = self.requests.keep_waiting(patience, attempt);
        Ok(if may_repeat { waiting.await } else { Box::pin(in_one_session(waiting)).await }?.1)
    }

    /// Finds out by sending a query that arrived in the same release. Assumes `true` if there is no quick answer.
    async fn supports_own_ids(&self, call: Call) -> bool {
        let (known, now) = (*self.own_ids.lock(), self.now());
        match known {
            OwnIds::Supported => return true,
            OwnIds::UnsupportedAt(time) if now.since(time) < UPGRADE_RECHECK => return false,
            OwnIds::Unknown | OwnIds::UnsupportedAt(_) => {}
        }
        let read = self.handle().query(&PeekCall { call }, Consistency::Linearizable);
        let known = match Box::pin(unless(self.handle().session().sleep_until(now + GRACE), read)).await {
            Some(Ok(_)) => OwnIds::Supported,
            Some(Err(ResourceError::NotUnderstood { .. })) => OwnIds::UnsupportedAt(now),
            Some(Err(_)) | None => return true,
        };
        *self.own_ids.lock() = known;
        matches!(known, OwnIds::Supported)
    }
}
