//! Makes the calls that can change a resource. If a command of a custom resource returns `Err`, it is rolled
//! back (M9). If a custom resource panics, the call is undone and the resource is stopped (M5).

use atomix_protocol::feature::Feature;
use atomix_protocol::oversize::OVERSIZE;
use atomix_protocol::{Index, ResourceId, SessionId};
use atomix_session::Context as EntryContext;

use super::digest::has_digests;
use super::journal::{Command, Record, RecordedCall};
use super::machine::{Machine, unshared};
use super::state::State;
use super::stopped::{CallOutcome, NOT_REPEATABLE, guarded, reason};
use crate::state::context::{Context, Work};
use crate::state::operation::Reply;
use crate::state::recorder::Recorder;
use crate::state::resource::is_user_defined;
use crate::wire::transaction::Expectation;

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
    ///
    /// A response other than `expected` fails the enclosing transaction. The transaction then undoes all of
    /// its commands in one step, so this command isn't rolled back separately.
    pub(crate) fn apply_command(
        &mut self,
        entry: &mut EntryContext<'_>,
        resource: ResourceId,
        command: &Command,
        expected: Option<&Expectation>,
    ) -> CallOutcome<Reply> {
        let apply = |machine: &mut dyn Machine, context: Context<'_>| command.apply(machine, context);
        let is_refused = |reply: &Reply| {
            reply.needs_rollback && expected.is_none_or(|expected| expected.is_met_by(reply.as_bytes()))
        };
        let record = |reply: &Reply| Some(RecordedCall::of_command(command, reply));
        self.change_recorded(entry, resource, apply, is_refused, record)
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
        self.change_recorded(entry, resource, change, |_| false, |_| None)
    }

    /// Like [`State::change`], but `is_refused` can have a custom resource's call rolled back, and `record`
    /// can describe the call so that the journal can replay it.
    pub(super) fn change_recorded<T>(
        &mut self,
        entry: &mut EntryContext<'_>,
        resource: ResourceId,
        change: impl FnOnce(&mut dyn Machine, Context<'_>) -> T,
        is_refused: impl Fn(&T) -> bool,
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
            match self.call_guarded(entry, resource, change, is_refused, record) {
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

    /// Calls a custom resource, and undoes the call if it is refused or panics. Returns the reason as an
    /// error if the resource was stopped.
    fn call_guarded<T>(
        &mut self,
        entry: &mut EntryContext<'_>,
        resource: ResourceId,
        change: impl FnOnce(&mut dyn Machine, Context<'_>) -> T,
        is_refused: impl Fn(&T) -> bool,
        record: impl FnOnce(&T) -> Option<RecordedCall>,
    ) -> Result<Returned<T>, String> {
        let index = entry.index();
        let time = entry.time();
        let slot =
            self.resources.get(&resource).expect("the caller should have checked that the resource exists");
        let is_digested = has_digests(entry, slot.kind);
        let revision = self.releases.note(entry, slot);
        let state_bytes = self.estimated_bytes(resource, slot);
        let journal = self.journals.take(resource, &slot.machine, &mut self.garbage);
        let timers = self.timers.clone();
        let savepoint = entry.savepoint();
        let allows_oversize = entry.level(OVERSIZE) > 0;
        let recorder = Recorder::default();
        let own = OwnCall { revision, allows_oversize, recorder: &recorder };
        match guarded(|| self.call(entry, resource, Some(&own), change)) {
            Ok(Returned { result, .. })
                if is_refused(&result) && entry.level(Feature::Rollback.name()) > 0 =>
            {
                self.timers = timers;
                entry.undo(savepoint);
                self.roll_back(entry, resource, journal)?;
                Ok(Returned { result, has_granted: false, is_finished: false, overdue: Vec::new() })
            }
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
}
