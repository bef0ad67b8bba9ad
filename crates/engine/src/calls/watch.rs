//! Calls that are slow or hang: reports for operators, and the end of this server's leadership (W2).

use core::time::Duration;

use atomix_protocol::slow_call::SlowCall;
use atomix_protocol::status::Status;
use atomix_protocol::{Index, LinkId, LocalTime, SessionId};

use crate::node::Node;
use crate::output::Notice;

/// A call is reported from this time on.
pub(crate) const SLOW: Duration = Duration::from_secs(1);
/// Interval between two looks at a call. It is half of the least time for which a client waits for a response.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// In a longer pause between two looks, the whole process stood still, and the call is not to blame.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Number of slow calls that are kept, each of another resource or operation.
const MAX_KEPT: usize = 16;

/// The origin of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    /// The entry that the call applies, or the last one before its query.
    pub(crate) index: Index,
    pub(crate) session: Option<SessionId>,
    pub(crate) link: Option<LinkId>,
}

/// The call that runs, and the recent slow ones.
#[derive(Debug, Default)]
pub(crate) struct CallWatch {
    /// How long the call has been running, as of `looked`.
    running: Duration,
    looked: LocalTime,
    /// When the call began, or when its client last got a sign that it still runs.
    signed: LocalTime,
    /// The running call, once it is slow.
    slow: Option<SlowCall>,
    hangs: bool,
    /// Slow calls that have returned, each with its end. The oldest first.
    recent: Vec<(SlowCall, LocalTime)>,
}

impl CallWatch {
    pub(crate) fn begin(&mut self, now: LocalTime) {
        (self.looked, self.signed) = (now, now);
    }

    /// Returns `true` once in each interval between two looks.
    pub(crate) fn is_progress_report_due(&mut self) -> bool {
        let is_due = self.looked >= self.next_look();
        if is_due {
            self.signed = self.looked;
        }
        is_due
    }

    pub(crate) fn running(&self) -> Duration {
        self.running
    }

    pub(crate) fn hangs(&self) -> bool {
        self.hangs
    }

    pub(crate) fn next_look(&self) -> LocalTime {
        self.signed + POLL_INTERVAL
    }

    /// Returns the part of the status's notice about a hung call. Any client can read it, so it has no names.
    pub(crate) fn notice(&self) -> Option<String> {
        let seconds = self.running.as_secs();
        self.hangs.then(|| {
            format!(
                "{}: its code has not returned for {seconds} s, so this server can't serve clients. Run \
                 `atomix doctor` to see which resource it is",
                Status::RESOURCE_HANGS
            )
        })
    }

    pub(crate) fn list(&self, now: LocalTime) -> Vec<SlowCall> {
        let running = self.slow.iter().map(|call| SlowCall { duration: self.running, ..call.clone() });
        let recent =
            self.recent.iter().map(|(call, end)| SlowCall { age: Some(now.since(*end)), ..call.clone() });
        running.chain(recent).collect()
    }
}

/// Looks at the call that runs. Returns `true` once, when it has begun to hang.
pub(crate) fn look(node: &mut Node, caller: impl Fn() -> Caller) -> bool {
    let watch = &mut node.call_watch;
    watch.running += node.now.since(watch.looked).min(MAX_PAUSE);
    watch.looked = node.now;
    let running = watch.running;
    if running >= SLOW && watch.slow.is_none() {
        let call = describe(node, caller(), running);
        node.call_watch.slow = Some(call.clone());
        node.notice(Notice::SlowCall(Box::new(call)));
    }
    if running < node.options.resource_timeout || node.call_watch.hangs {
        return false;
    }
    set_hangs(node, true);
    node.notice(Notice::HungCall(Box::new(describe(node, caller(), running))));
    true
}

/// Notes that the call has returned. Only a slow one needs its `caller`.
pub(crate) fn on_return(node: &mut Node, took: Duration, caller: impl Fn() -> Caller) {
    node.call_watch.running = Duration::ZERO;
    if node.call_watch.hangs {
        set_hangs(node, false);
    }
    if took < SLOW {
        return;
    }
    let mut call = SlowCall { age: Some(Duration::ZERO), ..describe(node, caller(), took) };
    // An entry can make several calls. The one that was running after a second is the likelier cause.
    if let Some(SlowCall { path, operation, .. }) = node.call_watch.slow.take() {
        call = SlowCall { path, operation, ..call };
    }
    let recent = &mut node.call_watch.recent;
    recent.retain(|(other, _)| (&other.path, &other.operation) != (&call.path, &call.operation));
    if recent.len() == MAX_KEPT {
        recent.remove(0);
    }
    recent.push((call.clone(), node.now));
    node.stats.slow_calls += 1;
    node.notice(Notice::SlowCall(Box::new(call)));
}

fn set_hangs(node: &mut Node, hangs: bool) {
    node.call_watch.hangs = hangs;
    if let Some(raft) = &mut node.raft {
        raft.set_machine_hangs(hangs);
    }
}

fn describe(node: &Node, Caller { index, session, link }: Caller, duration: Duration) -> SlowCall {
    let named = node.outline.stand_in.as_ref().and_then(|stand_in| stand_in.last_call(index));
    let (path, operation) = named.unwrap_or_else(|| (String::new(), format!("a request at entry {index}")));
    let client = session.and_then(|session| node.client_of(session, link));
    let client = client.map(|client| client.to_string()).unwrap_or_default();
    SlowCall { path, operation, session, client, duration, age: None }
}
