//! Delivers a group's tasks to its members, and their results to the callers.
//!
//! Each task is delivered at most once, to a single client (L8). A member that has sent a `Report` also gets
//! two newer behaviors. It is told when a task is *abandoned*, meaning that no caller is waiting for it
//! anymore. In addition, its large outputs are *held* in the group while their caller is too slow to receive
//! them.

use std::time::Duration;

use atomix_resource::grant::{GrantEvent, Verdict};
use atomix_resource::{Apply, Bytes, Caller, CommandContext, Context, Index, SessionId, TimerId, limits};

use super::table::{NO_MEMBER, Task, TaskStage};
use super::{Group, Serves, Serving, instance_of};
use crate::group::op::{
    Cancel, Execute, Finish, GroupEvent, Report, Serve, Stalls, Status, StopServing, TaskEnd, TaskRefusal,
};

/// Outputs of at least this size are held back while the caller is slow to acknowledge its events.
///
/// Smaller outputs are always sent immediately. Even if every task in the group sent one, they wouldn't reach
/// the limit on a session's unacknowledged bytes.
const LARGE_OUTPUT_BYTES: usize = 256;
/// The group starts holding back a caller's large outputs once the caller's outbox (its unacknowledged
/// events) reaches this many bytes.
///
/// This is above the size at which the leader trims acknowledged events from an outbox, and below the size at
/// which the caller's watches lag (E7).
const FULL_OUTBOX_BYTES: u64 = limits::OPTIONAL_EVENTS_BYTES / 4 * 3;
/// The maximum combined size of the outputs that a group holds back for slow callers.
const HELD_BYTES: usize = 256 << 20;
/// Limits how many bytes of held-back output one log entry sends. Sending stops once this size is reached.
const RELEASED_BYTES: usize = 256 << 10;
/// How long to wait before checking the outboxes of slow callers again.
const HELD_PAUSE: Duration = Duration::from_millis(50);
/// The key in `Tasks::due` that schedules the next attempt to send held-back outputs. No task has this index.
const HELD_CHECK: Index = Index::ZERO;

/// Returns whether the outbox of a task's caller has space for a large output.
fn can_receive_output(cx: &Context<'_>, task: &Task) -> bool {
    cx.backlog_bytes(task.call.session) < FULL_OUTBOX_BYTES
}

impl Group {
    /// Removes a task and sends its result to the caller.
    fn end_task(&mut self, cx: &mut Context<'_>, index: Index, end: &TaskEnd) {
        if let Some(task) = self.tasks.take(index) {
            self.tasks.due.clear(cx, &index);
            let verdict = Verdict::Granted(end.clone());
            let decided = GrantEvent::Decided { request: task.call.sequence, verdict };
            cx.publish([task.call], &GroupEvent::Ended(decided));
        }
    }

    /// Fails the tasks that were already delivered to a member. They may have run, so they are never
    /// delivered again (L8).
    pub(super) fn lose_in_progress(&mut self, cx: &mut Context<'_>, id: &str) {
        let in_progress: Vec<_> = self.tasks.by_member.at(id, TaskStage::InHand).collect();
        for (task, _) in in_progress {
            self.end_task(cx, task, &TaskEnd::Lost { may_have_run: true });
        }
    }

    /// Fails each of a member's undelivered tasks that matches the `concerned` predicate, and sends `end` to
    /// its caller as the result.
    pub(super) fn lose_waiting(
        &mut self,
        cx: &mut Context<'_>,
        id: &str,
        concerned: impl Fn(&Task) -> bool,
        end: &TaskEnd,
    ) {
        let stages = [TaskStage::Waiting, TaskStage::Delayed, TaskStage::Orphaned];
        let all =
            stages.into_iter().flat_map(|stage| self.tasks.by_member.at(id, stage)).map(|(task, _)| task);
        let lost: Vec<Index> = all.filter(|task| self.tasks.all.get(task).is_some_and(&concerned)).collect();
        for task in lost {
            self.end_task(cx, task, end);
        }
    }

    /// Fails all tasks because the group is being deleted.
    pub(super) fn lose_all(&mut self, cx: &mut Context<'_>) {
        while let Some((index, task)) = self.tasks.all.get_min() {
            let index = *index;
            let may_have_run = task.has_reached_member();
            self.end_task(cx, index, &TaskEnd::Lost { may_have_run });
        }
    }

    /// Handles an expired timer. Delivers the scheduled tasks that are due, and tries again to send the
    /// outputs that were held back for slow callers.
    pub(super) fn send_due(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        while let Some(task) = self.tasks.due.next_due(cx, timer) {
            if task == HELD_CHECK {
                self.release_held(cx);
                continue;
            }
            self.tasks.set_stage(task, TaskStage::Waiting);
            if let Some(to) = self.tasks.all.get(&task).map(|task| task.to.clone()) {
                self.deliver_waiting(cx, &to);
            }
        }
    }

    /// Delivers a member's waiting tasks until it reaches its limit of tasks in progress.
    ///
    /// If the member is dead or isn't serving at all, its tasks keep waiting. If it is serving but has no
    /// handler for a task, that task is rejected. While any of its handlers is stuck, only the tasks for its
    /// other handlers are considered, and the rest keep waiting.
    pub(super) fn deliver_waiting(&mut self, cx: &mut Context<'_>, id: &str) {
        let alive = self.members.get(id).filter(|member| member.status == Status::Alive);
        let Some(client) = alive.map(|member| member.client) else { return };
        let mut whole = self.tasks.load(id, None);
        let mut moving = self.stalls(client).map_or(whole, |stalls| self.tasks.load(id, Some(stalls)));
        while let Some(serving) = self.serving(cx, client)
            && let Some((task, waiting)) = self.tasks.next(id, &serving.names, self.stalls(client))
        {
            if !serving.names.contains(&waiting.name) {
                self.end_task(cx, task, &TaskEnd::Refused(TaskRefusal::NotServed));
                continue;
            }
            // Stalled tasks normally don't count toward the member's limit. They do count when we deliver an
            // orphaned task, so the extra capacity isn't spent on a task whose caller is gone.
            let is_orphan = waiting.stage == TaskStage::Orphaned;
            let load = if is_orphan { whole } else { moving };
            if !load.has_capacity_for(waiting.size()) {
                return;
            }
            whole = whole.with(waiting.size());
            moving = moving.with(waiting.size());
            let serve = serving.serve;
            let name = waiting.name.clone();
            let body = waiting.body.clone();
            self.tasks.set_stage(task, TaskStage::InHand);
            cx.publish([client], &GroupEvent::Task { serve, task, name, body });
            if is_orphan {
                self.abandon(cx, task, client);
            }
        }
    }

    /// Returns what `client` is serving, or `None` if it isn't serving or its session has ended.
    fn serving(&self, cx: &Context<'_>, client: Caller) -> Option<&Serving> {
        let lives = !cx.has_ended(client.session);
        self.clients.get(&instance_of(client)).filter(|_| lives)?.serves.serving()
    }

    /// Returns a client's most recent report of stalled work. If the client never sent a report, its tasks
    /// must be handled exactly as older servers handle them (L8).
    fn stalls(&self, client: Caller) -> Option<&Stalls> {
        self.clients.get(&instance_of(client))?.serves.stalls()
    }

    /// Tells `client` that no caller is waiting for `task` anymore. Does nothing if the client has never sent
    /// a `Report`.
    fn abandon(&self, cx: &mut Context<'_>, task: Index, client: Caller) {
        if self.stalls(client).is_some() {
            cx.publish([client], &GroupEvent::Ended(GrantEvent::Revoked { through: task }));
        }
    }

    /// Tells a client that nobody is waiting for its tasks in progress anymore, because the member ID `id` no
    /// longer belongs to it.
    pub(super) fn abandon_in_progress(&self, cx: &mut Context<'_>, id: &str, client: Caller) {
        for (task, _) in self.tasks.by_member.at(id, TaskStage::InHand) {
            self.abandon(cx, task, client);
        }
    }

    /// Handles a task whose caller stopped waiting.
    ///
    /// A held output is discarded. Otherwise, if the member has sent a report, a delivered task is abandoned
    /// and a waiting task is orphaned. Scheduled tasks are exempt, because they are meant to run without a
    /// caller.
    fn on_caller_gone(&mut self, cx: &mut Context<'_>, index: Index) {
        let Some(task) = self.tasks.all.get(&index) else { return };
        if task.stage == TaskStage::Held {
            self.tasks.take(index);
            return;
        }
        let Some(client) = self.members.get(&task.to).map(|member| member.client) else { return };
        if task.is_scheduled || self.stalls(client).is_none() {
            return;
        }
        match task.stage {
            TaskStage::InHand => self.abandon(cx, index, client),
            TaskStage::Waiting => self.tasks.set_stage(index, TaskStage::Orphaned),
            TaskStage::Delayed | TaskStage::Orphaned | TaskStage::Held => {}
        }
    }

    /// Calls `on_caller_gone` for each task that the ended session submitted.
    pub(super) fn caller_ended(&mut self, cx: &mut Context<'_>, session: SessionId) {
        for task in self.tasks.called_by(session) {
            self.on_caller_gone(cx, task);
        }
    }

    /// Sends a large output to the task's caller, or holds it if the caller's outbox is too full. Sending it
    /// anyway could overflow the outbox, which would end the caller's session (E3).
    fn end_or_hold(&mut self, cx: &mut Context<'_>, index: Index, output: Bytes) {
        if self.tasks.all.get(&index).is_some_and(|task| can_receive_output(cx, task)) {
            return self.end_task(cx, index, &TaskEnd::Done(output));
        }
        if self.tasks.held_bytes() + output.len() > HELD_BYTES {
            let reason = "256 MiB of outputs wait for slow callers already";
            return self.end_task(cx, index, &TaskEnd::NoOutput(reason.into()));
        }
        if self.tasks.held_bytes() == 0 {
            self.tasks.due.set(cx, HELD_CHECK, HELD_PAUSE);
        }
        self.tasks.hold(index, output);
    }

    /// Sends held outputs to the callers whose outboxes now have space, and schedules another check if any
    /// outputs remain.
    fn release_held(&mut self, cx: &mut Context<'_>) {
        let mut released = Vec::new();
        let mut bytes = 0;
        for (index, size) in self.tasks.by_member.at(NO_MEMBER, TaskStage::Held) {
            if bytes >= RELEASED_BYTES {
                break;
            }
            if let Some(task) = self.tasks.all.get(&index).filter(|task| can_receive_output(cx, task)) {
                released.push((index, task.body.clone()));
                bytes += size;
            }
        }
        for (index, output) in released {
            self.end_task(cx, index, &TaskEnd::Done(output));
        }
        if self.tasks.held_bytes() > 0 {
            let pause = if bytes >= RELEASED_BYTES { Duration::ZERO } else { HELD_PAUSE };
            self.tasks.due.set(cx, HELD_CHECK, pause);
        }
    }

    /// Returns the reason why the member `to` can't accept a task called `name` right now, if there is one.
    fn refusal(&self, cx: &Context<'_>, to: &str, name: &str) -> Option<TaskRefusal> {
        let Some(member) = self.members.get(to) else { return Some(TaskRefusal::NoMember) };
        let session = member.client.session;
        if member.status == Status::Dead || cx.has_ended(session) || cx.is_expelled(session) {
            return Some(TaskRefusal::Dead);
        }
        let is_served = self.serving(cx, member.client).is_some_and(|serving| serving.names.contains(name));
        (!is_served).then_some(TaskRefusal::NotServed)
    }
}

impl Apply<Serve> for Group {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Serve { names }: Serve) -> bool {
        let client = cx.caller();
        if self.serving(cx, client).is_some() {
            return false;
        }
        let serving = Serving { serve: client.sequence, names: names.into_iter().collect() };
        self.update(instance_of(client), |client| client.serves = Serves::Legacy(serving));
        if let Some(id) = self.member_of(instance_of(client)) {
            self.deliver_waiting(cx, &id);
        }
        true
    }
}

impl Apply<Report> for Group {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Report { serve, stalls }: Report) {
        let client = cx.caller();
        let Some(serving) = self.serving(cx, client).filter(|serving| serving.serve == serve).cloned() else {
            return;
        };
        self.update(instance_of(client), |client| client.serves = Serves::Reporting(serving, stalls));
        if let Some(id) = self.member_of(instance_of(client)) {
            self.deliver_waiting(cx, &id);
        }
    }
}

impl Apply<StopServing> for Group {
    fn apply(&mut self, cx: &mut CommandContext<'_>, StopServing { serve }: StopServing) {
        let client = cx.caller();
        let is_current = self.serving(cx, client).is_some_and(|serving| serving.serve == serve);
        if !is_current {
            return;
        }
        let member = self.member_of(instance_of(client));
        self.update(instance_of(client), |client| client.serves = Serves::Nothing);
        if let Some(id) = member {
            self.lose_in_progress(cx, &id);
            // Keep the scheduled tasks, which wait until the member serves again.
            let refused = TaskEnd::Refused(TaskRefusal::NotServed);
            self.lose_waiting(cx, &id, |task| !task.is_scheduled, &refused);
        }
    }
}

impl Apply<Execute> for Group {
    fn apply(&mut self, cx: &mut CommandContext<'_>, execute: Execute) -> Verdict<TaskEnd> {
        let Execute { to, name, body, after_ms } = execute;
        let is_scheduled = after_ms > 0;
        let refusal = match self.refusal(cx, &to, &name) {
            // Accept a scheduled task anyway, because the member may return or start serving before it is
            // due.
            Some(TaskRefusal::Dead | TaskRefusal::NotServed) if is_scheduled => None,
            refusal => refusal,
        };
        if let Some(refusal) = refusal {
            return Verdict::Granted(TaskEnd::Refused(refusal));
        }
        if !self.tasks.ensure_capacity(name.len() + body.len()) {
            return Verdict::Granted(TaskEnd::Refused(TaskRefusal::Busy));
        }
        let index = cx.index();
        let call = cx.caller();
        let stage = if is_scheduled { TaskStage::Delayed } else { TaskStage::Waiting };
        self.tasks.add(index, Task { to: to.clone(), call, name, body, is_scheduled, stage });
        if is_scheduled {
            self.tasks.due.set(cx, index, Duration::from_millis(after_ms));
        } else {
            self.deliver_waiting(cx, &to);
        }
        Verdict::Waiting
    }
}

impl Apply<Finish> for Group {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Finish { task, end }: Finish) -> bool {
        let Some(id) = self.member_of(instance_of(cx.caller())) else { return false };
        let has_task =
            self.tasks.all.get(&task).is_some_and(|found| found.stage == TaskStage::InHand && found.to == id);
        if !has_task {
            return false;
        }
        match end {
            TaskEnd::Done(output)
                if output.len() >= LARGE_OUTPUT_BYTES && self.stalls(cx.caller()).is_some() =>
            {
                self.end_or_hold(cx, task, output);
            }
            end => self.end_task(cx, task, &end),
        }
        self.deliver_waiting(cx, &id);
        true
    }
}

impl Apply<Cancel> for Group {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Cancel { task }: Cancel) -> bool {
        let call = Caller { sequence: task, ..cx.caller() };
        let Some(index) = self.tasks.calls.get(&call).copied() else { return false };
        let is_free = self.tasks.all.get(&index).is_some_and(|task| !task.has_reached_member());
        if is_free {
            self.tasks.take(index);
            self.tasks.due.clear(cx, &index);
        } else {
            self.on_caller_gone(cx, index);
        }
        is_free
    }
}
