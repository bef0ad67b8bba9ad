//! Detects slow and hung calls (W2).
//!
//! Both are reported to operators. A hung call is also reported to Raft, so that this server stops leading.

use core::time::Duration;

use atomix_protocol::slow_call::SlowCall;
use atomix_protocol::status::Status;
use atomix_protocol::{EntryNumber, LinkId, LocalTime, SessionId};

use crate::node::Node;
use crate::output::Notice;

/// A call that runs for this long is reported as slow.
pub(crate) const SLOW: Duration = Duration::from_secs(1);
/// The interval between checks of a running call. It is half of the shortest time that a client waits for a
/// response.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum time that is counted between two checks. A longer gap means that the whole process was paused,
/// which isn't the call's fault.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// The number of recent slow calls to remember. Only the latest is kept for each resource and operation.
const MAX_KEPT: usize = 16;

/// Identifies where a call came from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    /// The number of the entry that the call applies or, for a query, of the last applied entry.
    pub(crate) index: EntryNumber,
    pub(crate) session: Option<SessionId>,
    pub(crate) link: Option<LinkId>,
}

/// Tracks the running call and the recent slow calls.
#[derive(Debug, Default)]
pub(crate) struct CallWatch {
    /// How long the current call had been running as of the last check. `looked` is the time of that check.
    running: Duration,
    looked: LocalTime,
    /// The last time that a progress report was due for the call's client. Initially, this is the time when
    /// the call started.
    signed: LocalTime,
    /// The description of the running call, once it has become slow.
    slow: Option<SlowCall>,
    hangs: bool,
    /// The slow calls that have returned, oldest first, each with the time at which it returned.
    recent: Vec<(SlowCall, LocalTime)>,
}

impl CallWatch {
    pub(crate) fn begin(&mut self, now: LocalTime) {
        (self.looked, self.signed) = (now, now);
    }

    /// Returns whether it is time to show the call's client that the server is still alive. Returns `true` at
    /// most once per `POLL_INTERVAL`.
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

    /// Returns the status notice for a hung call, if there is one. Any client can read the status, so the
    /// notice doesn't name the resource or the client.
    pub(crate) fn notice(&self) -> Option<String> {
        let seconds = self.running.as_secs();
        self.hangs.then(|| {
            format!(
                "{}: a call into the resource's code has been running for {seconds} s, so this server \
                 can't serve clients. Run `atomix doctor` to see which resource it is",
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

/// Checks on the running call, and reports it when it becomes slow or hung. Returns `true` only the first
/// time that the call is found to be hung.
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

/// Records that the running call returned. `caller` is evaluated only if the call was slow.
pub(crate) fn on_return(node: &mut Node, took: Duration, caller: impl Fn() -> Caller) {
    node.call_watch.running = Duration::ZERO;
    if node.call_watch.hangs {
        set_hangs(node, false);
    }
    if took < SLOW {
        return;
    }
    let mut call = SlowCall { age: Some(Duration::ZERO), ..describe(node, caller(), took) };
    // One entry can run several operations. Blame the one that was running when the call became slow, because
    // it is a more likely cause than the last one.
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
