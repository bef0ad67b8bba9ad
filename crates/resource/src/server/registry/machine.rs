//! Type-erased resources and resource types, in the form in which the registry stores them.

use std::any::Any;
use std::io::{self, Read, Write};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::access::Right;
use atomix_protocol::feature::Feature;
use atomix_protocol::{ClusterTime, Index, Sequence, SessionId};
use atomix_session::{Growth, JournalGauges, Participants, QueueGauges, RestoreError, Slice};
use bytes::Bytes;

use super::releases::Release;
use super::stopped::{Notification, guarded};
use crate::encoding::compact::Bounds;
use crate::encoding::stack::on_large_stack;
use crate::encoding::{Encoding, exceeds_limits, without_unknown_fields};
use crate::state::context::{Caller, CommandContext, Context, QueryContext};
use crate::state::delegation::{Commands, Standing};
use crate::state::footprint::KeysWritten;
use crate::state::hooks::KeysReadBy;
use crate::state::operation::{Operations, Reply};
use crate::state::resource::{BadConfiguration, CodecOf, Deletion, Resource, growth, is_user_defined};
use crate::state::size::{self, Measure, SizeChange, StateSize};
use crate::state::snapshot;
use crate::wire::fencing::FenceRefusal;
use crate::wire::grant::Wait;

/// A resource of any type. Clones, such as those in a snapshot that is being written, share the state until
/// one of them changes it.
#[derive(Clone)]
pub(crate) struct AnyMachine(
    /// `None` only while the value is being dropped.
    Option<Arc<dyn Machine>>,
);

impl AnyMachine {
    fn new(machine: impl Machine) -> Self {
        AnyMachine(Some(Arc::new(machine)))
    }

    /// Returns whether both values point to the same copy of the state.
    pub(crate) fn is_same(&self, other: &AnyMachine) -> bool {
        std::ptr::addr_eq(&**self, &**other)
    }
}

impl Deref for AnyMachine {
    type Target = dyn Machine;

    fn deref(&self) -> &dyn Machine {
        self.0.as_deref().expect("only the drop takes the resource")
    }
}

impl Drop for AnyMachine {
    fn drop(&mut self) {
        if let Some(machine) = self.0.take().filter(|machine| machine.may_be_deep()) {
            on_large_stack(|| drop(machine));
        }
    }
}

/// Runs code that belongs to the resource type `R`. Custom types run on a large stack, because their states
/// and arguments can be nested to any depth.
fn run<R: Resource, T>(code: impl FnOnce() -> T) -> T {
    if is_user_defined(R::KIND) { on_large_stack(code) } else { code() }
}

/// The methods of [`Resource`] that the registry calls, in a form that can be used as a trait object.
pub(crate) trait Machine: Any + Send + Sync {
    fn created(&mut self, entry: Index);
    fn command(&mut self, cx: &mut CommandContext<'_>, number: u16, body: &Bytes) -> Reply;
    fn query(&self, cx: &QueryContext, number: u16, body: &Bytes) -> Reply;
    fn notify(&mut self, cx: &mut Context<'_>, notification: Notification) -> Slice;
    fn delete(&mut self, cx: &mut Context<'_>, force: bool) -> Deletion;
    fn cluster_restored(&mut self, first: Index, skipped: u64);
    fn before_time_skip(&mut self, cx: &mut Context<'_>, by: Duration);
    fn is_idle(&self) -> bool;
    fn participants(&self, list: &mut Participants);
    fn takes_part(&self, session: SessionId) -> bool;
    fn has_written(&self, command: u16) -> bool;
    fn held_tokens(&self) -> Option<Vec<Index>>;
    fn judge_token(&self, token: Index) -> Option<Result<(), FenceRefusal>>;
    fn request_of_token(&self, token: Index) -> Option<Caller>;
    fn revocable_grants(&self, session: Option<SessionId>) -> Option<Vec<(Caller, Index)>>;
    fn revoke_grants(&mut self, cx: &mut Context<'_>, session: SessionId, through: Index);
    fn revokes_singly(&self) -> bool;
    fn revoke_one(&mut self, cx: &mut Context<'_>, request: Caller) -> Duration;
    fn is_revoked(&self, request: Caller) -> Option<bool>;
    /// Calls the `opened_unused` hook, unless the configuration can't be decoded.
    fn opened_unused(&mut self, configuration: &Bytes, is_on: &dyn Fn(Feature) -> bool);
    fn session_closes(&mut self, session: SessionId);
    fn leader_changed(&mut self, cx: &mut Context<'_>);
    fn presence_changed(&mut self, cx: &mut Context<'_>);
    fn queue_gauges(&self, now: ClusterTime) -> Option<QueueGauges>;
    fn journal_gauges(&self, now: ClusterTime) -> Option<JournalGauges>;
    fn size_change(&self, measure: Measure, caller: Caller, number: u16, body: &Bytes) -> Option<SizeChange>;
    fn standing(&self, request: Caller) -> Standing;
    fn offers(&self, request: Caller) -> Option<Bytes>;
    fn version(&self) -> u16;
    fn release(&self) -> Release;
    fn encoding(&self) -> Encoding;
    fn write(&self, out: &mut dyn Write) -> io::Result<()>;
    /// Encodes the state into `buffer` and returns its length. Fails as soon as the buffer is full.
    fn write_into(&self, buffer: &mut [u8]) -> io::Result<usize>;
    fn counted_size(&self) -> Option<StateSize>;
    fn count_entries(&self) -> u64;
    fn copied(&self) -> AnyMachine;
    /// Returns whether the state may be nested so deeply that dropping it needs a large stack.
    fn may_be_deep(&self) -> bool;
}

impl<R: Resource> Machine for R {
    fn created(&mut self, entry: Index) {
        if let Some(created) = R::HOOKS.created {
            created(self, entry);
        }
    }

    fn command(&mut self, cx: &mut CommandContext<'_>, number: u16, body: &Bytes) -> Reply {
        run::<R, _>(|| R::Operations::apply(self, cx, number, body))
    }

    fn query(&self, cx: &QueryContext, number: u16, body: &Bytes) -> Reply {
        run::<R, _>(|| R::Operations::answer(self, cx, number, body))
    }

    fn notify(&mut self, cx: &mut Context<'_>, notification: Notification) -> Slice {
        run::<R, _>(|| match notification {
            Notification::Timer(timer) => {
                self.timer_fired(cx, timer);
                Slice::Done
            }
            Notification::End(session) => self.session_ended(cx, session),
        })
    }

    fn delete(&mut self, cx: &mut Context<'_>, force: bool) -> Deletion {
        run::<R, _>(|| self.deletion_asked(cx, force))
    }

    fn cluster_restored(&mut self, first: Index, skipped: u64) {
        run::<R, _>(|| match R::HOOKS.restored_at {
            Some(restored_at) => restored_at(self, first, skipped),
            None => Resource::cluster_restored(self, skipped),
        });
    }

    fn before_time_skip(&mut self, cx: &mut Context<'_>, by: Duration) {
        if let Some(before_time_skip) = R::HOOKS.before_time_skip {
            before_time_skip(self, cx, by);
        }
    }

    fn is_idle(&self) -> bool {
        run::<R, _>(|| Resource::is_idle(self))
    }

    fn participants(&self, list: &mut Participants) {
        run::<R, _>(|| Resource::participants(self, list));
    }

    fn takes_part(&self, session: SessionId) -> bool {
        R::HOOKS.takes_part.is_some_and(|takes_part| takes_part(self, session))
    }

    fn has_written(&self, command: u16) -> bool {
        R::HOOKS.has_written.is_none_or(|has_written| has_written(self, command))
    }

    fn held_tokens(&self) -> Option<Vec<Index>> {
        run::<R, _>(|| Resource::held_tokens(self))
    }

    fn judge_token(&self, token: Index) -> Option<Result<(), FenceRefusal>> {
        (R::HOOKS.judge_token)(self, token)
    }

    fn request_of_token(&self, token: Index) -> Option<Caller> {
        (R::HOOKS.request_of_token)(self, token)
    }

    fn revocable_grants(&self, session: Option<SessionId>) -> Option<Vec<(Caller, Index)>> {
        run::<R, _>(|| Resource::revocable_grants(self, session))
    }

    fn revoke_grants(&mut self, cx: &mut Context<'_>, session: SessionId, through: Index) {
        run::<R, _>(|| Resource::revoke_grants(self, cx, session, through));
    }

    fn revokes_singly(&self) -> bool {
        R::HOOKS.revoke_one.is_some()
    }

    fn revoke_one(&mut self, cx: &mut Context<'_>, request: Caller) -> Duration {
        R::HOOKS.revoke_one.map_or(Duration::ZERO, |revoke_one| revoke_one(self, cx, request))
    }

    fn is_revoked(&self, request: Caller) -> Option<bool> {
        Some(R::HOOKS.is_revoked?(self, request))
    }

    fn opened_unused(&mut self, configuration: &Bytes, is_on: &dyn Fn(Feature) -> bool) {
        if let Some(opened_unused) = R::HOOKS.opened_unused
            && let Ok(configuration) = read_configuration::<R>(configuration)
        {
            opened_unused(self, configuration, is_on);
        }
    }

    fn session_closes(&mut self, session: SessionId) {
        if let Some(session_closes) = R::HOOKS.session_closes {
            session_closes(self, session);
        }
    }

    fn leader_changed(&mut self, cx: &mut Context<'_>) {
        if let Some(leader_changed) = R::HOOKS.leader_changed {
            leader_changed(self, cx);
        }
    }

    fn presence_changed(&mut self, cx: &mut Context<'_>) {
        if let Some(presence_changed) = R::HOOKS.presence_changed {
            presence_changed(self, cx);
        }
    }

    fn queue_gauges(&self, now: ClusterTime) -> Option<QueueGauges> {
        (R::HOOKS.queue_gauges)(self, now)
    }

    fn journal_gauges(&self, now: ClusterTime) -> Option<JournalGauges> {
        (R::HOOKS.journal_gauges)(self, now)
    }

    fn size_change(&self, measure: Measure, caller: Caller, number: u16, body: &Bytes) -> Option<SizeChange> {
        (R::HOOKS.size_change)(self, measure, caller, number, body)
    }

    fn standing(&self, request: Caller) -> Standing {
        R::HOOKS.holdable.map_or(Standing::Gone, |holdable| (holdable.standing)(self, request))
    }

    fn offers(&self, request: Caller) -> Option<Bytes> {
        R::HOOKS.offers.map(|offers| offers(self, request))
    }

    fn version(&self) -> u16 {
        R::VERSION
    }

    fn release(&self) -> Release {
        Release { revision: R::REVISION, level: R::Operations::LEVEL.max(1) }
    }

    fn encoding(&self) -> Encoding {
        <R::Operations as Operations<R>>::ENCODING
    }

    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        run::<R, _>(|| snapshot::write_state(self, out, usize::MAX))
    }

    fn write_into(&self, mut buffer: &mut [u8]) -> io::Result<usize> {
        let room = buffer.len();
        run::<R, _>(|| snapshot::write_state(self, &mut buffer, room))?;
        Ok(room - buffer.len())
    }

    fn counted_size(&self) -> Option<StateSize> {
        let size = R::HOOKS.state_size?(self);
        Some(StateSize { memory: size.memory + size_of::<R>() as u64, ..size })
    }

    fn count_entries(&self) -> u64 {
        run::<R, _>(|| size::count_entries(self))
    }

    fn copied(&self) -> AnyMachine {
        run::<R, _>(|| AnyMachine::new(self.clone()))
    }

    fn may_be_deep(&self) -> bool {
        is_user_defined(R::KIND)
    }
}

/// Returns mutable access to a resource, copying it first if a snapshot or another clone still shares it.
pub(crate) fn unshared(machine: &mut AnyMachine) -> &mut dyn Machine {
    if machine.0.as_mut().and_then(Arc::get_mut).is_none() {
        *machine = machine.copied();
    }
    machine.0.as_mut().and_then(Arc::get_mut).expect("a newly created copy should not be shared")
}

type RestoreInPieces = fn(u16, &mut dyn Read, u64) -> Option<Result<AnyMachine, RestoreError>>;

/// A registered resource type, with its properties and type-erased functions.
#[derive(Clone, Copy)]
pub(crate) struct Kind {
    pub(crate) name: &'static str,
    /// The highest operation number that this binary supports.
    pub(crate) level: u16,
    /// The code revision of the resource type. `None` for built-in types.
    pub(crate) revision: Option<u16>,
    /// The number of the operation that closes an instance, if there is one.
    pub(crate) close: Option<u16>,
    pub(crate) right: Right,
    for_readers: &'static [u16],
    /// The only operations that read permission allows, if the type hides its state from readers.
    pub(crate) only_for_readers: Option<&'static [u16]>,
    in_transactions: &'static [u16],
    pub(crate) checks_first: &'static [u16],
    /// The numbers and names of the type's commands and queries.
    pub(crate) names: &'static [(u16, &'static str)],
    pub(crate) is_removed_unused: bool,
    pub(crate) is_removed_unwritten: bool,
    pub(crate) keeps_configuration: bool,
    pub(crate) notes_closing: bool,
    pub(crate) notes_leaders: bool,
    pub(crate) notes_time_skips: bool,
    pub(crate) has_large_commands: bool,
    /// The commands that delegated sessions may use. `None` if such sessions can't hold this type's grants.
    pub(crate) delegated: Option<Commands>,
    pub(crate) makes_offers: bool,
    /// Whether the type has a configuration for the client that creates the resource to choose.
    pub(crate) has_settings: bool,
    pub(crate) confirms_delivery: bool,
    /// Returns whether the leader may log the command with this number and body. If the number is `None`, the
    /// function checks the configuration in an open request instead.
    pub(crate) admits: fn(Option<u16>, &Bytes) -> bool,
    /// Returns how the command with this number and body could affect the size of the state.
    pub(crate) growth: fn(u16, &Bytes) -> Growth,
    pub(crate) completed_request: fn(u16, &Bytes) -> Option<Sequence>,
    pub(crate) wait_of: fn(u16, &Bytes) -> Option<Wait>,
    pub(crate) keys_read: KeysReadBy,
    pub(crate) keys_written: fn(u16, &Bytes) -> KeysWritten,
    pub(crate) reply_for_record: fn(u16, &[u8]) -> Option<Bytes>,
    pub(crate) create: fn(&Bytes) -> Result<AnyMachine, BadConfiguration>,
    pub(crate) restore: fn(u16, &Bytes) -> Result<AnyMachine, RestoreError>,
    /// Like `restore`, but decodes the state while reading it from a stream of the given length. Returns
    /// `None` without reading anything if the type or state version doesn't support that.
    pub(crate) restore_in_pieces: RestoreInPieces,
    /// Re-encodes a state without the fields that this binary doesn't know.
    pub(crate) without_new_fields: fn(&Bytes) -> Option<Bytes>,
}

/// The two properties of a [`Kind`] that every operation needs. Each resource has a copy, which saves looking
/// up its type by name.
#[derive(Clone, Copy)]
pub(crate) struct KnownOperations {
    /// See [`Kind::level`].
    pub(crate) highest: u16,
    /// See [`Kind::close`].
    pub(crate) close: Option<u16>,
}

impl Kind {
    pub(crate) fn known_operations(&self) -> KnownOperations {
        KnownOperations { highest: self.level, close: self.close }
    }

    /// Returns whether a command needs only read permission.
    pub(crate) fn is_for_readers(&self, number: u16) -> bool {
        self.close == Some(number) || self.for_readers.contains(&number)
    }

    /// Returns the permission that a client needs for a command or query.
    pub(crate) fn right_for(&self, number: u16, is_query: bool) -> Right {
        let reads = match self.only_for_readers {
            Some(allowed) => self.close == Some(number) || allowed.contains(&number),
            None => is_query || self.is_for_readers(number),
        };
        if reads { Right::Read } else { self.right }
    }

    /// Returns whether this operation is allowed in a transaction.
    pub(crate) fn is_for_transactions(&self, number: u16) -> bool {
        if is_user_defined(self.name) {
            self.close != Some(number)
        } else {
            self.in_transactions.contains(&number)
        }
    }

    /// Returns whether a transaction's read snapshot includes resources of this type. That is the case for
    /// built-in types that support transactions, whose states are cheap to copy.
    pub(crate) fn is_for_snapshots(&self) -> bool {
        !is_user_defined(self.name) && !self.in_transactions.is_empty()
    }

    pub(crate) fn of<R: Resource>() -> Self {
        // A type without operations still needs level 1, because a type at level 0 can't be opened.
        let level = R::Operations::LEVEL.max(1);
        let revision = is_user_defined(R::KIND).then_some(R::REVISION);
        let close = R::Operations::CLOSE;
        let create = create::<R>;
        let restore = restore::<R>;
        let right = R::RIGHT;
        let for_readers = R::COMMANDS_OF_READERS;
        let is_removed_unused = R::IS_REMOVED_UNUSED;
        Kind {
            name: R::KIND,
            level,
            revision,
            close,
            right,
            for_readers,
            only_for_readers: R::HOOKS.takes_part.map(|_| R::COMMANDS_THAT_FREE),
            in_transactions: R::Operations::FLAGGED.in_transactions,
            checks_first: R::Operations::FLAGGED.checks_first,
            names: R::Operations::NAMES,
            is_removed_unused,
            is_removed_unwritten: R::HOOKS.has_written.is_some(),
            keeps_configuration: R::HOOKS.opened_unused.is_some(),
            notes_closing: R::HOOKS.session_closes.is_some(),
            notes_leaders: R::HOOKS.leader_changed.is_some(),
            notes_time_skips: R::HOOKS.before_time_skip.is_some(),
            delegated: R::HOOKS.holdable.map(|holdable| holdable.commands),
            makes_offers: R::HOOKS.offers.is_some(),
            has_settings: size_of::<R::Configuration>() > 0,
            confirms_delivery: R::CONFIRMS_DELIVERY,
            has_large_commands: R::HOOKS.has_large_commands,
            admits: admits::<R>,
            growth: growth::<R>,
            completed_request: R::HOOKS.completed_request,
            wait_of: R::HOOKS.wait_of,
            keys_read: R::HOOKS.keys_read,
            keys_written: R::HOOKS.keys_written,
            reply_for_record: R::HOOKS.reply_for_record,
            create,
            restore,
            restore_in_pieces: restore_in_pieces::<R>,
            without_new_fields: without_new_fields::<R>,
        }
    }
}

fn admits<R: Resource>(number: Option<u16>, body: &Bytes) -> bool {
    // Only postcard arguments of custom types need checking. Built-in operations aren't deeply nested, and
    // the self-describing encoding enforces its limits when the entry is applied.
    if !is_user_defined(R::KIND) || !CodecOf::<R>::IS_POSTCARD {
        return true;
    }
    let exceeds = || match number {
        Some(number) => R::Operations::exceeds_limits(number, body),
        None => exceeds_limits::<R::Configuration>(body),
    };
    // Admit the request if decoding panics. It will panic again when applied, which all servers handle alike.
    guarded(|| on_large_stack(exceeds)) != Ok(true)
}

fn create<R: Resource>(configuration: &Bytes) -> Result<AnyMachine, BadConfiguration> {
    run::<R, _>(|| R::create(read_configuration::<R>(configuration)?).map(AnyMachine::new))
}

fn read_configuration<R: Resource>(configuration: &Bytes) -> Result<R::Configuration, BadConfiguration> {
    if configuration.is_empty() {
        return Ok(R::Configuration::default());
    }
    CodecOf::<R>::decode_request(configuration, Bounds::STORED).map_err(|_| BadConfiguration)
}

fn without_new_fields<R: Resource>(state: &Bytes) -> Option<Bytes> {
    // Postcard doesn't store field names, so unknown fields can't be identified.
    if CodecOf::<R>::IS_POSTCARD { None } else { run::<R, _>(|| without_unknown_fields::<R>(state)) }
}

fn restore<R: Resource>(version: u16, state: &Bytes) -> Result<AnyMachine, RestoreError> {
    run::<R, _>(|| R::restore(version, state).map(AnyMachine::new))
}

fn restore_in_pieces<R: Resource>(
    version: u16,
    state: &mut dyn Read,
    length: u64,
) -> Option<Result<AnyMachine, RestoreError>> {
    let read = R::HOOKS.read_in_pieces.filter(|_| version == R::VERSION)?;
    Some(
        read(state, length)
            .map(AnyMachine::new)
            .map_err(|reason| RestoreError(format!("{}: {reason}", R::KIND))),
    )
}
