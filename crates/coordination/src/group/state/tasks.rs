//! The unfinished tasks of a group. Only one instance gets a task, and only once.

use std::time::Duration;

use atomix_resource::grant::{GrantEvent, Verdict};
use atomix_resource::{Apply, Bytes, Caller, CommandContext, Context, Index, SessionId, TimerId, limits};

use super::table::{NO_MEMBER, Task, TaskStage};
use super::{Group, Serves, Serving, instance_of};
use crate::group::op::{
    Cancel, Execute, Finish, GroupEvent, Report, Serve, Stalls, Status, StopServing, TaskEnd, TaskRefusal,
};

/// Smallest output that waits for a slow caller. All smaller ones together fit into an outbox.
const LARGE_OUTPUT_BYTES: usize = 256;
/// Size of a caller's outbox from which large outputs wait. The leader trims an outbox below this size, and
/// watches lag above it.
const FULL_OUTBOX_BYTES: u64 = limits::OPTIONAL_EVENTS_BYTES / 4 * 3;
/// Maximum bytes of all outputs that wait for their callers.
const HELD_BYTES: usize = 256 << 20;
/// Size of the held outputs after which an entry sends no further one.
const RELEASED_BYTES: usize = 256 << 10;
/// Pause before the outboxes of slow callers are checked again.
const HELD_PAUSE: Duration = Duration::from_millis(50);
/// Key of the deadline at which they are checked. No task has this index.
const HELD_CHECK: Index = Index::ZERO;

/// Returns whether the caller of a task can take a large output now.
fn can_receive_output(cx: &Context<'_>, task: &Task) -> bool {
    cx.backlog_bytes(task.call.session) < FULL_OUTBOX_BYTES
}

impl Group {
    /// Ends a task, and publishes the result to its caller.
    fn end_task(&mut self, cx: &mut Context<'_>, index: Index, end: &TaskEnd) {
        if let Some(task) = self.tasks.take(index) {
            self.tasks.due.clear(cx, &index);
            let verdict = Verdict::Granted(end.clone());
            let decided = GrantEvent::Decided { request: task.call.sequence, verdict };
            cx.publish([task.call], &GroupEvent::Ended(decided));
        }
    }

    /// Ends the unfinished tasks of a member. They may have run, so no other member gets them (L8).
    pub(super) fn lose_in_progress(&mut self, cx: &mut Context<'_>, id: &str) {
        let in_progress: Vec<_> = self.tasks.by_member.at(id, TaskStage::InHand).collect();
        for (task, _) in in_progress {
            self.end_task(cx, task, &TaskEnd::Lost { may_have_run: true });
        }
    }

    /// Ends the tasks that a member does not have yet, if they are `concerned`.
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

    /// Ends all tasks, because the group is deleted.
    pub(super) fn lose_all(&mut self, cx: &mut Context<'_>) {
        while let Some((index, task)) = self.tasks.all.get_min() {
            let index = *index;
            let may_have_run = task.has_reached_member();
            self.end_task(cx, index, &TaskEnd::Lost { may_have_run });
        }
    }

    /// Sends the scheduled tasks whose time has come, and held outputs.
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

    /// Sends a member its waiting tasks, each once, up to the limit of unfinished tasks. While the member
    /// serves no task at all, they go on waiting (L8).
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
            // The room that stalls leave is only for tasks that a caller waits for.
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

    /// Returns the tasks that a client runs, unless its session has ended.
    fn serving(&self, cx: &Context<'_>, client: Caller) -> Option<&Serving> {
        let lives = !cx.has_ended(client.session);
        self.clients.get(&instance_of(client)).filter(|_| lives)?.serves.serving()
    }

    /// Returns the last report of a client. Without one, its tasks are treated as earlier servers treat them.
    fn stalls(&self, client: Caller) -> Option<&Stalls> {
        self.clients.get(&instance_of(client))?.serves.stalls()
    }

    /// Tells the client that has a task that no caller waits for it.
    fn abandon(&self, cx: &mut Context<'_>, task: Index, client: Caller) {
        if self.stalls(client).is_some() {
            cx.publish([client], &GroupEvent::Ended(GrantEvent::Revoked { through: task }));
        }
    }

    /// Abandons all tasks of a client that is no longer the member `id`.
    pub(super) fn abandon_in_progress(&self, cx: &mut Context<'_>, id: &str, client: Caller) {
        for (task, _) in self.tasks.by_member.at(id, TaskStage::InHand) {
            self.abandon(cx, task, client);
        }
    }

    /// Makes a task give way, because its caller waits no more. A scheduled task needs no caller.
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

    /// Makes the tasks of an ended session give way.
    pub(super) fn caller_ended(&mut self, cx: &mut Context<'_>, session: SessionId) {
        for task in self.tasks.called_by(session) {
            self.on_caller_gone(cx, task);
        }
    }

    /// Ends a task with a large output. While the caller's outbox is full, the output waits: it could end the
    /// caller's session.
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

    /// Sends held outputs to the callers that have room now.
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

    /// Returns why a member can't get a task now.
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
            // Scheduled tasks wait until it serves again.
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
            // These conditions can change before the scheduled time.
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
