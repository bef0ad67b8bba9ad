//! Journals, which let a server roll a custom resource back to an earlier state (M9).
//!
//! Cloning the state before every call would make the cost of each command proportional to the size of the
//! state. Instead, a server keeps an occasional clone, called the *base*, and records the calls made since.
//! After a refused command, a failed transaction or a panic, it rebuilds the earlier state by replaying those
//! calls on the base.
//!
//! Journals aren't replicated, so different servers may take a new base at different log entries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::{ClusterTime, Index, ResourceId, Sequence};
use atomix_session::{Context as EntryContext, Levels, Published, Slice, Timers};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet, Vector};

use super::machine::{AnyMachine, Machine, unshared};
use super::stopped::{Notification, guarded};
use crate::server::delegation::table::Delegations;
use crate::server::revocation::Revocations;
use crate::state::context::{Caller, CommandContext, Context, Work};
use crate::state::fencing::TokenCheck;
use crate::state::garbage::Garbage;
use crate::state::operation::Reply;
use crate::state::recorder::{Answers, Recorder};

/// States up to this size keep no journal between calls, because cloning them is cheaper than recording a
/// call.
const SMALL: u64 = 1 << 10;
/// A journal may grow to this many times the encoded size of its state. At that point, it uses roughly as
/// much memory as a clone of the state.
const BYTES_PER_BYTE: u64 = 2;
/// The maximum size of one journal, in bytes.
const MAX_BYTES: u64 = 64 << 20;
/// The total time that a journal's calls may take before it is restarted from a new clone of the state,
/// provided that cloning is fast. The limit is needed because a replay takes about as long as the original
/// calls did, and blocks other requests.
const MIN_REPLAY: Duration = Duration::from_millis(20);
/// If cloning a state is slow, a journal's calls may take up to this many times as long as the clone did,
/// even if that exceeds `MIN_REPLAY`. This limits the fraction of time that is spent on cloning.
const REPLAY_PER_CLONE: u32 = 4;
/// The minimum time without a call before a journal is dropped, in milliseconds.
const MIN_IDLE: u64 = 10_000;
/// Scales a journal's idle timeout with the size of its state. The timeout in milliseconds is the state's
/// size divided by this value, but at least `MIN_IDLE`.
const BYTES_PER_MILLISECOND: u64 = 400;
/// The time between checks for idle journals, in milliseconds.
const SWEEP_EVERY: u64 = 1_000;
/// If the base states of all journals add up to at least this many bytes, the server wakes up just to drop
/// idle journals. Otherwise, dropping them can wait for the next log entry.
const WORTH_WAKING: u64 = 1 << 20;

/// A command, in the form in which it is passed to a resource.
#[derive(Clone)]
pub(crate) struct Command {
    pub(crate) caller: Caller,
    pub(crate) number: u16,
    pub(crate) body: Bytes,
    pub(crate) checked: Option<TokenCheck>,
}

impl Command {
    pub(super) fn apply(&self, machine: &mut dyn Machine, mut context: Context<'_>) -> Reply {
        context.checked = self.checked;
        machine.command(&mut CommandContext { context, caller: self.caller }, self.number, &self.body)
    }
}

/// A call that can be replayed, along with its original result.
pub(super) enum RecordedCall {
    /// A command and the hash of its response.
    Command(Command, u32),
    Notification(Notification, Slice),
}

impl RecordedCall {
    pub(super) fn of_command(command: &Command, reply: &Reply) -> Self {
        // Copy the body, because it is a slice of a larger buffer that the journal must not keep alive.
        let body = Bytes::copy_from_slice(&command.body);
        RecordedCall::Command(Command { body, ..*command }, crc32c::crc32c(reply.as_bytes()))
    }

    /// Replays the call, and returns whether the result is the same as before.
    fn repeat(&self, machine: &mut dyn Machine, mut context: Context<'_>) -> bool {
        match self {
            RecordedCall::Command(command, hash) => {
                crc32c::crc32c(command.apply(machine, context).as_bytes()) == *hash
            }
            RecordedCall::Notification(notification, slice) => {
                machine.notify(&mut context, *notification) == *slice
            }
        }
    }
}

/// A recorded call, along with every value that the call got from its context.
pub(super) struct Record {
    pub(super) call: RecordedCall,
    pub(super) index: Index,
    pub(super) time: ClusterTime,
    pub(super) revision: u16,
    pub(super) allows_oversize: bool,
    pub(super) answers: Answers,
}

impl Record {
    fn bytes(&self) -> u64 {
        let body = match &self.call {
            RecordedCall::Command(command, _) => command.body.len(),
            RecordedCall::Notification(..) => 0,
        };
        (size_of::<Record>() + body + self.answers.heap_bytes()) as u64
    }

    /// Replays the call in a throwaway context, so that its events and timers have no effect. Returns whether
    /// the call behaved as it did originally.
    fn repeat(&self, resource: ResourceId, machine: &mut dyn Machine) -> bool {
        let levels = Levels::default();
        let mut timers = Timers::default();
        let mut published = Published::default();
        let mut entry = EntryContext::new(
            self.index,
            self.time,
            None,
            Sequence::ZERO,
            &levels,
            &mut timers,
            &mut published,
        );
        let recorder = Recorder::playing(self.answers.clone());
        let context = Context {
            entry: &mut entry,
            encoding: machine.encoding(),
            allows_oversize: self.allows_oversize,
            revision: self.revision,
            recorder: Some(&recorder),
            work: Work::default(),
            resource,
            path: "",
            alive: &OrdSet::new(),
            timers: &mut OrdMap::new(),
            ending: &OrdMap::new(),
            revocations: &Revocations::default(),
            delegations: &Delegations::default(),
            finished: &mut false,
            has_granted: &mut false,
            overdue: &mut Vec::new(),
            completions: &[],
            garbage: &mut Garbage::default(),
            checked: None,
        };
        self.call.repeat(machine, context) && recorder.is_at_end()
    }
}

/// A resource's state, represented as an earlier state (the base) plus the calls made since. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Journal {
    base: AnyMachine,
    records: Vector<Arc<Record>>,
    /// The size of `records`. Invariant: the sum of [`Record::bytes`].
    bytes: u64,
    /// The size of the state at the most recent call. Zero until the journal is first kept between calls.
    state_bytes: u64,
    /// The time of the most recent call, even if that call was rolled back.
    used: ClusterTime,
    /// How long it took to apply the log entry that cloned the state. `None` until the server reports that
    /// time.
    pub(super) clone_time: Option<Duration>,
    /// The total time that it took to apply the later log entries in this journal.
    call_time: Duration,
}

impl Journal {
    /// Starts a journal from the current state. The state is shared at first, and isn't actually copied until
    /// the resource next changes.
    fn at(machine: &AnyMachine) -> Self {
        Journal {
            base: machine.clone(),
            records: Vector::new(),
            bytes: 0,
            state_bytes: 0,
            used: ClusterTime::ZERO,
            clone_time: None,
            call_time: Duration::ZERO,
        }
    }

    /// Returns whether the journal is so large or so slow to replay that it should be replaced with a new
    /// base.
    fn is_due(&self) -> bool {
        let longest = MIN_REPLAY.max(self.clone_time.unwrap_or_default() * REPLAY_PER_CLONE);
        self.bytes >= MAX_BYTES.min(self.state_bytes * BYTES_PER_BYTE) || self.call_time >= longest
    }

    fn is_idle(&self, time: ClusterTime) -> bool {
        let idle = MIN_IDLE.max(self.state_bytes / BYTES_PER_MILLISECOND);
        self.used.0 + idle <= time.0
    }

    /// Rebuilds the state that the journal describes.
    ///
    /// # Errors
    /// Returns the partly rebuilt state if a call panics or behaves differently than it did originally, which
    /// means that the resource's code isn't deterministic.
    pub(super) fn replay(self, resource: ResourceId) -> Result<AnyMachine, AnyMachine> {
        let Journal { mut base, records, .. } = self;
        let is_same = guarded(|| records.iter().all(|record| record.repeat(resource, unshared(&mut base))));
        if is_same == Ok(true) { Ok(base) } else { Err(base) }
    }
}

/// The journals of all resources. Invariant: each journal describes the current state of its resource.
#[derive(Default)]
pub(crate) struct Journals {
    all: BTreeMap<ResourceId, Journal>,
    /// The last log entry that extended any journals, and the resources that those journals belong to.
    extended: (Index, Vec<ResourceId>),
    /// The time of the next check for idle journals.
    next_sweep: ClusterTime,
    /// The total size of the journals' base states in bytes. It is recomputed at each check for idle
    /// journals, and new journals are added to it in between.
    base_bytes: u64,
}

/// A clone of the registry starts without journals, so that a snapshot doesn't keep their bases alive.
impl Clone for Journals {
    fn clone(&self) -> Self {
        Journals::default()
    }
}

impl Journals {
    /// Removes and returns a resource's journal before a call, or starts a new one if necessary. If the call
    /// succeeds, pass the journal to [`Journals::extend`].
    pub(super) fn take(
        &mut self,
        resource: ResourceId,
        machine: &AnyMachine,
        garbage: &mut Garbage,
    ) -> Journal {
        match self.all.remove(&resource) {
            Some(journal) if !journal.is_due() => return journal,
            Some(journal) => garbage.add(journal.state_bytes, journal),
            None => {}
        }
        Journal::at(machine)
    }

    /// Appends a call to a journal and puts the journal back. Drops the journal instead if the state is small
    /// or the call can't be recorded.
    pub(super) fn extend(
        &mut self,
        resource: ResourceId,
        mut journal: Journal,
        state_bytes: u64,
        record: impl FnOnce() -> Option<Record>,
    ) {
        let Some(record) = (state_bytes > SMALL).then(record).flatten() else { return };
        if journal.state_bytes == 0 {
            self.base_bytes = self.base_bytes.saturating_add(state_bytes);
        }
        let (index, extended) = &mut self.extended;
        if std::mem::replace(index, record.index) != record.index {
            extended.clear();
        }
        if !extended.contains(&resource) {
            extended.push(resource);
        }
        journal.state_bytes = state_bytes;
        journal.used = record.time;
        journal.bytes += record.bytes();
        journal.records.push_back(Arc::new(record));
        self.all.insert(resource, journal);
    }

    /// Starts a new journal after a rollback, which used up the old base. Does nothing if the state is small.
    ///
    /// This clones the state immediately. If we left that to the next call, a successful command would pay
    /// for the refusal before it, and the leader would slow down the wrong client (W3).
    pub(super) fn restart(
        &mut self,
        resource: ResourceId,
        machine: &mut AnyMachine,
        state_bytes: u64,
        used: ClusterTime,
        clone_time: Option<Duration>,
    ) {
        if state_bytes <= SMALL {
            return;
        }
        let journal = Journal { state_bytes, used, clone_time, ..Journal::at(machine) };
        // If cloning panics, it will panic again in the next call, which stops the resource.
        if guarded(|| _ = unshared(machine)).is_ok() {
            // The time of this log entry says nothing about the new journal, so don't charge it.
            self.extended.1.retain(|extended| *extended != resource);
            self.base_bytes = self.base_bytes.saturating_add(state_bytes);
            self.all.insert(resource, journal);
        }
    }

    /// Adds the time that the last log entry took to each journal that the entry extended.
    pub(super) fn charge(&mut self, took: Duration) {
        for resource in self.extended.1.drain(..) {
            match self.all.get_mut(&resource) {
                Some(Journal { clone_time: first @ None, .. }) => *first = Some(took),
                Some(journal) => journal.call_time += took,
                None => {}
            }
        }
    }

    /// Returns a journal that captures a resource's current state and isn't affected by later calls.
    pub(super) fn present(&self, resource: ResourceId, machine: &AnyMachine) -> Journal {
        self.all.get(&resource).cloned().unwrap_or_else(|| Journal::at(machine))
    }

    /// Returns whether no call has changed a resource since [`Journals::present`] returned `earlier`.
    pub(super) fn is_unchanged(&self, resource: ResourceId, machine: &AnyMachine, earlier: &Journal) -> bool {
        let present = self.present(resource, machine);
        present.base.is_same(&earlier.base) && present.records.len() == earlier.records.len()
    }

    /// Removes a resource's journal. You must call this after any change that the journal doesn't record.
    pub(crate) fn forget(&mut self, resource: ResourceId) -> Option<Journal> {
        self.all.remove(&resource)
    }

    /// Drops the journals of idle resources, which frees the second copies of their states. Returns whether
    /// it is worth calling this again even if no new log entry arrives.
    pub(super) fn drop_idle(&mut self, time: ClusterTime) -> bool {
        if self.next_sweep <= time {
            self.next_sweep = ClusterTime(time.0 + SWEEP_EVERY);
            self.all.retain(|_, journal| !journal.is_idle(time));
            self.base_bytes = self.all.values().map(|journal| journal.state_bytes).sum();
        }
        self.base_bytes >= WORTH_WAKING
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::SessionId;
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::server::registry::machine::Kind;

    const RESOURCE: ResourceId = ResourceId(1);

    #[derive(Clone, Default, Serialize, Deserialize)]
    pub(super) struct Bell;

    #[crate::resource(kind = "test/bell", handle = pub(super) DistributedBell)]
    impl Bell {
        #[command(1)]
        fn ring(&mut self) {}
    }

    /// Makes calls at 5 s. Each takes `call`, and `clone` more if it begins a journal. Returns the journals, and
    /// the most calls that one has had.
    fn after_calls(state_bytes: u64, calls: u64, call: Duration, clone: Duration) -> (Journals, usize) {
        let Ok(machine) = (Kind::of::<Bell>().create)(&Bytes::new()) else { panic!("it has a default") };
        let mut journals = Journals::default();
        let mut longest = 0;
        for index in (1..=calls).map(Index) {
            let journal = journals.take(RESOURCE, &machine, &mut Garbage::default());
            let took = if journal.records.is_empty() { call + clone } else { call };
            let call = RecordedCall::Notification(Notification::End(SessionId(1)), Slice::Done);
            let (time, answers) = (ClusterTime(5_000), Answers::default());
            let record = Record { call, index, time, revision: 1, allows_oversize: true, answers };
            journals.extend(RESOURCE, journal, state_bytes, || Some(record));
            journals.charge(took);
            longest = longest.max(journals.present(RESOURCE, &machine).records.len());
        }
        (journals, longest)
    }

    #[test]
    fn m9_a_journal_is_limited_by_the_size_of_its_state_and_by_the_time_of_its_calls() {
        let millis = Duration::from_millis;
        let longest =
            |state_bytes, call, clone| after_calls(state_bytes, 3_000, millis(call), millis(clone)).1;
        assert_eq!(longest(SMALL, 0, 0), 0);
        assert_eq!(longest(10_000, 0, 0), 20_000_usize.div_ceil(size_of::<Record>()));
        assert_eq!(longest(1 << 20, 0, 0), 3_000);
        assert_eq!(longest(1 << 20, 1, 0), 21, "a replay takes 20 ms");
        assert_eq!(longest(1 << 20, 1, 99), 401, "or four times as long as the clone");
        assert_eq!(longest(1 << 20, 500, 0), 5, "slow calls share a clone too");
    }

    #[test]
    fn m9_an_idle_resource_keeps_no_second_copy() {
        let (mut journals, _) = after_calls(2 << 20, 1, Duration::ZERO, Duration::ZERO);
        assert!(journals.drop_idle(ClusterTime(14_000)) && journals.all.len() == 1);
        assert!(!journals.drop_idle(ClusterTime(15_000)) && journals.all.is_empty());

        // A rollback counts as a use, although it leaves no call in the journal.
        let Ok(mut machine) = (Kind::of::<Bell>().create)(&Bytes::new()) else { panic!("it has a default") };
        journals.restart(RESOURCE, &mut machine, 2 << 20, ClusterTime(20_000), None);
        assert!(journals.drop_idle(ClusterTime(29_000)) && journals.all.len() == 1);
        assert!(!journals.drop_idle(ClusterTime(30_000)) && journals.all.is_empty());
    }
}
