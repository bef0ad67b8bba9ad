//! Makes the calls that can change a resource. If a custom resource panics, the call is undone and the
//! resource is stopped (M5).

use atomix_protocol::oversize::OVERSIZE;
use atomix_protocol::{Index, ResourceId, SessionId};
use atomix_session::Context as EntryContext;

use super::digest::has_digests;
use super::journal::{Command, Journal, Record, RecordedCall};
use super::machine::{Machine, unshared};
use super::state::State;
use super::stopped::{CallOutcome, NOT_REPEATABLE, guarded, reason};
use crate::state::context::{Context, Work, with_query_revision};
use crate::state::operation::Reply;
use crate::state::recorder::Recorder;
use crate::state::resource::is_user_defined;

/// The additional context for a call to a custom resource.
struct OwnCall<'a> {
    revision: u16,
    allows_oversize: bool,
    recorder: &'a Recorder,
}

/// The result of a call, along with the follow-up work that the call requested from the registry.
struct Returned<T> {
    result: T,
    /// Whether the resource issued a fencing token.
    has_granted: bool,
    /// Whether the resource finished its deletion and must be removed.
    is_finished: bool,
    /// The holders whose grants the resource revoked, each with its highest revoked token.
    overdue: Vec<(SessionId, Index)>,
}

impl State {
    /// Applies a command to a resource. Unlike [`State::change`], this records the call if the resource has a
    /// journal, which only custom resources do.
    pub(crate) fn apply_command(
        &mut self,
        entry: &mut EntryContext<'_>,
        resource: ResourceId,
        command: &Command,
    ) -> CallOutcome<Reply> {
        let record = |reply: &Reply| Some(RecordedCall::of_command(command, reply));
        self.change_recorded(entry, resource, |machine, context| command.apply(machine, context), record)
    }

    /// Calls `change` on a resource, if the resource exists and isn't stopped.
    ///
    /// Afterward, removes the resource if it called [`Context::finish_deletion`]. If a custom resource
    /// panics, it is stopped.
    ///
    /// A closure can't be replayed, so this discards a custom resource's journal, and the next call has to
    /// clone the state.
    pub(crate) fn change<T>(
        &mut self,
        entry: &mut EntryContext<'_>,
        resource: ResourceId,
        change: impl FnOnce(&mut dyn Machine, Context<'_>) -> T,
    ) -> CallOutcome<T> {
        self.change_recorded(entry, resource, change, |_| None)
    }

    /// Like [`State::change`], but `record` can describe the call so that the journal can replay it.
    pub(super) fn change_recorded<T>(
        &mut self,
        entry: &mut EntryContext<'_>,
        resource: ResourceId,
        change: impl FnOnce(&mut dyn Machine, Context<'_>) -> T,
        record: impl FnOnce(&T) -> Option<RecordedCall>,
    ) -> CallOutcome<T> {
        let Some(slot) = self.resources.get(&resource) else { return CallOutcome::Missing };
        if has_digests(entry, slot.kind) {
            self.digester.begin(entry.index(), resource, &*slot.machine);
        }
        if let Some(stopped) = self.stopped.get(&resource) {
            return CallOutcome::Stopped(stopped.reason.clone());
        }
        let returned = if is_user_defined(slot.kind) {
            match self.call_guarded(entry, resource, change, record) {
                Ok(returned) => returned,
                Err(reason) => return CallOutcome::Stopped(reason),
            }
        } else {
            self.call(entry, resource, None, change)
        };
        if returned.has_granted {
            self.record_token(entry, resource);
        }
        for (session, through) in returned.overdue {
            self.enforce_revocation(entry, resource, session, through);
        }
        if returned.is_finished {
            self.remove(resource);
        }
        CallOutcome::Done(returned.result)
    }

    fn call<T>(
        &mut self,
        entry: &mut EntryContext<'_>,
        resource: ResourceId,
        own: Option<&OwnCall<'_>>,
        change: impl FnOnce(&mut dyn Machine, Context<'_>) -> T,
    ) -> Returned<T> {
        let slot = self
            .resources
            .get_mut(&resource)
            .expect("the caller should have checked that the resource exists");
        let mut is_finished = false;
        let mut has_granted = false;
        let mut overdue = Vec::new();
        let context = Context {
            entry,
            encoding: slot.machine.encoding(),
            allows_oversize: own.is_some_and(|own| own.allows_oversize),
            revision: own.map_or(1, |own| own.revision),
            recorder: own.map(|own| own.recorder),
            work: Work::default(),
            resource,
            path: &slot.path,
            alive: &self.alive,
            timers: &mut self.timers,
            ending: &self.ending,
            revocations: &self.revocations,
            delegations: &self.delegations,
            finished: &mut is_finished,
            has_granted: &mut has_granted,
            overdue: &mut overdue,
            completions: &self.completions,
            garbage: &mut self.garbage,
            checked: None,
        };
        let result = change(unshared(&mut slot.machine), context);
        self.totals.update(resource, slot);
        Returned { result, has_granted, is_finished, overdue }
    }

    /// Calls a custom resource. If the resource panics, undoes the call, stops the resource and returns the
    /// reason as an error.
    fn call_guarded<T>(
        &mut self,
        entry: &mut EntryContext<'_>,
        resource: ResourceId,
        change: impl FnOnce(&mut dyn Machine, Context<'_>) -> T,
        record: impl FnOnce(&T) -> Option<RecordedCall>,
    ) -> Result<Returned<T>, String> {
        let index = entry.index();
        let time = entry.time();
        let slot =
            self.resources.get(&resource).expect("the caller should have checked that the resource exists");
        let is_digested = has_digests(entry, slot.kind);
        let revision = self.releases.note(entry, slot);
        let state_bytes =
            slot.size.bytes.max(self.digester.size(resource)) + self.totals.unmeasured(resource);
        let journal = self.journals.take(resource, &slot.machine, &mut self.garbage);
        let timers = self.timers.clone();
        let savepoint = entry.savepoint();
        let allows_oversize = entry.level(OVERSIZE) > 0;
        let recorder = Recorder::default();
        let own = OwnCall { revision, allows_oversize, recorder: &recorder };
        match with_query_revision(revision, || guarded(|| self.call(entry, resource, Some(&own), change))) {
            Ok(returned) => {
                if allows_oversize {
                    entry.empty_oversized_events(&savepoint);
                }
                if is_digested {
                    self.digester.note_effects(index, resource, &entry.done_since(&savepoint));
                }
                self.journals.extend(resource, journal, state_bytes, || {
                    let call = record(&returned.result)?;
                    Some(Record {
                        call,
                        index,
                        time,
                        revision,
                        allows_oversize,
                        answers: recorder.into_answers(),
                    })
                });
                Ok(returned)
            }
            Err(message) => {
                self.timers = timers;
                entry.undo(savepoint);
                if is_digested {
                    self.digester.note_effects(index, resource, message.as_bytes());
                }
                let mut reason = reason(index, &message);
                if !self.restore(resource, journal) {
                    reason = format!("{reason}. {NOT_REPEATABLE}");
                }
                self.stop(entry, resource, Some(index), false, reason.clone());
                Err(reason)
            }
        }
    }

    /// Resets a resource to the state that `journal` describes.
    ///
    /// Returns `false` if the replay fails. The resource then keeps its current state, because a partial
    /// replay would lose commands that clients already saw succeed.
    pub(super) fn restore(&mut self, resource: ResourceId, journal: Journal) -> bool {
        self.journals.forget(resource);
        let Ok(machine) = journal.replay(resource) else { return false };
        if let Some(slot) = self.resources.get_mut(&resource) {
            self.garbage.add(slot.size.bytes, std::mem::replace(&mut slot.machine, machine));
            self.totals.update(resource, slot);
        }
        true
    }
}
