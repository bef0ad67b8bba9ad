//! Applies a command that has an idempotency key, or responds to its retry from the stored record (M11).
//!
//! A record can include a *note*, which is data that the gateway wants back on a retry. A request can also
//! store just a note without a command, which keeps any later command with that key from being applied.
//!
//! A numbered write is looked up by its key first, like any other. A retry therefore finds the record of an
//! earlier attempt even if only one of them reached the cluster with its number.

pub(crate) mod table;

use std::collections::BTreeSet;
use std::sync::Arc;

use atomix_protocol::access::Right;
use atomix_protocol::envelope::{OpenResource, OperationStatus};
use atomix_protocol::feature::Feature;
use atomix_protocol::{InstanceId, SessionId, codec};
use atomix_session::{Context as EntryContext, Growth, StateMachine};
use bytes::Bytes;

use self::table::{IdempotencyRecord, RECORD_MEMORY};
use crate::server::registry::Registry;
use crate::server::registry::machine::Kind;
use crate::state::operation::Reply;
use crate::state::size::Measure;
use crate::wire::fencing::{innermost, refusal_in};
use crate::wire::idempotency::{Hash, Keyed, LEVEL, Owner, Verdict, hash, owner_named};
use crate::wire::request::Request;
use crate::wire::transaction::{EncodedOperation, decode_decision};

/// The maximum size of a *short* gateway note, in bytes. When the quota is reached or the disk is full, a
/// short note doesn't count as adding data.
const SHORT_NOTE: usize = 4 << 10;

/// The resources and operations that a request uses, which determine the permissions that it needs.
#[derive(Default)]
struct Subject {
    /// The path and type of each resource, paired with the operation number of each command that is sent to
    /// it. A query's number is left out, because a retry may read different pages.
    parts: BTreeSet<(Arc<str>, &'static str, Option<u16>)>,
    /// The paths at which the request needs write permission.
    written: Vec<Arc<str>>,
    /// Whether any of the commands needs more than read permission.
    has_write: bool,
    /// The resource type and operation number. `None` for a transaction, or for a note without a command.
    operation: Option<(Kind, u16)>,
}

impl Subject {
    fn of_note(path: &str) -> Self {
        let path = Arc::<str>::from(path);
        let parts = [(path.clone(), LEVEL, None)].into();
        Subject { parts, written: vec![path], has_write: true, operation: None }
    }

    fn hash(&self) -> Hash {
        hash(self.parts.iter().map(|(path, kind, number)| codec::to_bytes(&(&**path, kind, number))))
    }

    /// Converts a response into the form that the idempotency record stores. Returns `None` if no record
    /// should be stored.
    ///
    /// A command gets a record if its resource ran it or its fencing token was rejected. A failed
    /// transaction gets none, because the client may retry it with different conditions.
    fn kept(&self, reply: &[u8]) -> Option<Bytes> {
        let Some((kind, number)) = &self.operation else {
            return matches!(decode_decision(reply), Some(Ok(_))).then(|| Bytes::copy_from_slice(reply));
        };
        let done = [OperationStatus::Ok as u8];
        match reply.strip_prefix(&done) {
            Some(own) => {
                let shorter = (kind.reply_for_record)(*number, own);
                Some([&done[..], shorter.as_deref().unwrap_or(own)].concat().into())
            }
            None => refusal_in(reply).map(|_| Bytes::copy_from_slice(reply)),
        }
    }

    /// Responds to a request whose key already has a record.
    fn replay(&self, keyed: &Keyed, record: &IdempotencyRecord) -> Bytes {
        let is_of_note = |path: &Arc<str>| Subject::of_note(path).hash() == record.subject;
        match (&record.reply, &keyed.command) {
            _ if record.fingerprint != keyed.fingerprint => Verdict::Reused.encode(&[]),
            (None, _) if self.written.iter().any(is_of_note) => {
                Verdict::Noted(record.note.clone()).encode(&[])
            }
            (Some(_), None) => Verdict::Applied.encode(&[]),
            (Some(reply), Some(_)) if self.hash() == record.subject => {
                Verdict::Replayed(record.index, record.note.clone()).encode(reply)
            }
            _ => Verdict::Reused.encode(&[]),
        }
    }
}

impl Registry {
    /// Applies an encoded [`Keyed`].
    pub(crate) fn apply_keyed(
        &mut self,
        cx: &mut EntryContext<'_>,
        session: SessionId,
        open: &OpenResource,
    ) -> Bytes {
        let malformed = || Verdict::NotRecorded.encode(Reply::refused(OperationStatus::Malformed).as_bytes());
        let Some(keyed) = Keyed::decode(&open.configuration) else { return malformed() };
        let checks_numbers = self.is_on(cx, Feature::NumberedWrites);
        // Older servers can't decode a command that has a number.
        if keyed.number.is_some() && !checks_numbers {
            return malformed();
        }
        let subject = match &keyed.command {
            Some(command) => self.subject_of(cx, session, command),
            None => Some(Subject::of_note(&open.path)),
        };
        let Some(subject) = subject else { return Verdict::Deleted.encode(&[]) };
        // Accept only requests that write something. Otherwise, a read-only client could use up the space for
        // idempotency records.
        if !subject.has_write {
            return malformed();
        }
        if let Some(record) = self.state.idempotency.get(&keyed.key) {
            return subject.replay(&keyed, record);
        }
        let Keyed { key, fingerprint, note, command, number } = keyed;
        if number.is_some_and(|number| self.state.idempotency.is_stale(&number)) {
            return Verdict::StaleNumber.encode(&[]);
        }
        // This may be a delayed copy of a write whose record was since replaced, and we can't tell.
        if checks_numbers && Keyed::withholds_number(open) {
            return Verdict::NeedsNumber.encode(&[]);
        }
        let owner = self.owner_of(cx, session);
        if checks_numbers {
            self.state.idempotency.make_space(owner, number.as_ref());
        }
        if !self.state.idempotency.has_space(owner, number.as_ref()) {
            return Verdict::Full.encode(&[]);
        }
        let reply = command.map(|command| self.apply(cx, &command));
        let kept = reply.as_ref().and_then(|reply| subject.kept(reply));
        if let (Some(reply), None) = (&reply, &kept) {
            return Verdict::NotRecorded.encode(reply);
        }
        let (index, time) = (cx.index(), cx.time());
        let subject = subject.hash();
        let record = IdempotencyRecord { key, fingerprint, subject, index, time, note, reply: kept };
        self.state.idempotency.add(record, owner, number);
        Verdict::Recorded.encode(&reply.unwrap_or_default())
    }

    /// Returns the owner that a new idempotency record is charged to, which is derived from the client's
    /// name. All servers agree on that name, because it is in the log entry that opened the session.
    fn owner_of(&self, cx: &EntryContext<'_>, session: SessionId) -> Owner {
        let client = cx.client_of(session).filter(|_| self.is_on(cx, Feature::IdempotencyShares));
        client.and_then(|client| client.name).map_or(0, |name| owner_named(&name))
    }

    /// Returns whether the leader may log an encoded [`Keyed`].
    pub(crate) fn admits_keyed(&self, session: SessionId, keyed: &[u8]) -> bool {
        Keyed::decode(keyed)
            .is_some_and(|keyed| keyed.command.is_none_or(|inner| self.admits(session, &inner)))
    }

    /// Predicts how an encoded [`Keyed`] could affect the size of the state. Idempotency records count toward
    /// the memory quota, but not toward the byte quota.
    ///
    /// A numbered write is admitted whenever its command would be. Its record usually replaces another, and
    /// the table's own limits bound the rest.
    pub(crate) fn growth_by_keyed(&self, measure: Measure, session: SessionId, keyed: &[u8]) -> Growth {
        let Some(keyed) = Keyed::decode(keyed) else { return Growth::Stores };
        let is_repeat = self.state.idempotency.get(&keyed.key).is_some();
        let adds_record = measure == Measure::Memory && !is_repeat && keyed.number.is_none();
        let is_short = keyed.note.len() <= SHORT_NOTE;
        let growth = match keyed.command.as_ref().map(|command| (command, Request::decode(command))) {
            // Assume the worst for an unknown instance, because its open request may not be applied yet.
            Some((_, Request::Operation { operation, body, .. })) => {
                self.growth_by_operation(measure, session, operation, body).unwrap_or(Growth::Stores)
            }
            Some((_, Request::Commit(open))) if adds_record => {
                let record = RECORD_MEMORY + keyed.note.len();
                match self.growth_by_transaction(measure, session, &open.configuration, record) {
                    // The transaction frees enough space to make up for its idempotency record too.
                    growth @ (Growth::Replaces | Growth::Exchanges) => return growth,
                    growth => growth,
                }
            }
            Some((command, _)) => self.growth_by(measure, session, command),
            // A note without a command records that a request, such as a removal, found nothing to do. Accept
            // a short one even if the quota is full. Otherwise, the request's outcome would remain unknown,
            // and the caller would keep retrying until space was freed.
            None if is_short => return Growth::Passing,
            None => Growth::Passing,
        };
        match growth {
            // The original request may have filled the quota, but its retry must still get the stored
            // response.
            Growth::Stores | Growth::Replaces | Growth::Exchanges | Growth::Expiring if is_repeat => {
                Growth::Passing
            }
            Growth::Replaces | Growth::Exchanges | Growth::Passing | Growth::Expiring if adds_record => {
                Growth::Stores
            }
            Growth::Frees | Growth::Reads if !is_short => Growth::Passing,
            growth => growth,
        }
    }

    /// Returns the resources and operations that a command uses, or `None` if one of the resources doesn't
    /// exist.
    fn subject_of(&self, cx: &EntryContext<'_>, session: SessionId, command: &Bytes) -> Option<Subject> {
        let find = |instance: InstanceId| {
            let slot = self.state.resources.get(&self.state.instance_of(session, instance)?)?;
            Some((slot.path.clone(), *self.kinds.get(slot.kind)?))
        };
        let mut subject = Subject::default();
        let mut acts_for_others = false;
        let commands = match Request::decode(command) {
            Request::Operation { operation, body, .. } => {
                let (number, _) = innermost(operation.number, body);
                subject.operation = Some((find(operation.instance)?.1, number));
                vec![(operation.instance, number)]
            }
            Request::Commit(open) if let Some(commit) = self.decode_commit(cx, &open.configuration) => {
                acts_for_others = commit.acts_for_others();
                for query in commit.queries() {
                    let (path, kind) = find(query.operation.instance)?;
                    subject.parts.insert((path, kind.name, None));
                }
                commit
                    .commands()
                    .map(|call: &EncodedOperation| (call.operation.instance, call.operation.number))
                    .collect()
            }
            _ => Vec::new(),
        };
        for (instance, number) in commands {
            let (path, kind) = find(instance)?;
            let is_new = subject.parts.insert((path.clone(), kind.name, Some(number)));
            if is_new && (acts_for_others || !kind.is_for_readers(number)) {
                subject.has_write = true;
                subject.written.extend((kind.right == Right::Write).then_some(path));
            }
        }
        Some(subject)
    }
}
