//! Records a closure's reads and the writes that it makes outside its transaction, and compares the two.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_protocol::{ClusterId, Effect, SessionId};
use atomix_session::{RecoveringSession, Session};

use crate::client::transaction::error::Part;
use crate::error::ResourceError;
use crate::state::footprint::{Influence, KeysRead, KeysWritten};

/// The maximum memory that one log may use for writes, in bytes. Once a log reaches this limit, it stops
/// recording writes. Any conflict might then have been caused by the closure itself, and is treated that way.
const WRITE_BYTES: usize = 16 << 20;

/// A logical timestamp that orders this process's reads relative to the writes that its closures make.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment(u64);

static LAST_MOMENT: AtomicU64 = AtomicU64::new(0);

impl Moment {
    const NEVER: Moment = Moment(u64::MAX);

    pub(crate) fn now() -> Self {
        Moment(LAST_MOMENT.load(Ordering::SeqCst))
    }

    fn next() -> Self {
        Moment(LAST_MOMENT.fetch_add(1, Ordering::SeqCst) + 1)
    }
}

/// Identifies a resource, along with the session and client that access it.
#[derive(Clone)]
pub(crate) struct ResourceInSession {
    cluster: Option<ClusterId>,
    session: SessionId,
    /// The memory address of the recovering client, if there is one. It identifies the client across
    /// sessions.
    client: Option<usize>,
    path: Arc<str>,
}

impl ResourceInSession {
    pub(crate) fn new(
        session: &dyn Session,
        client: Option<&Arc<RecoveringSession>>,
        path: &Arc<str>,
    ) -> Self {
        let client = client.map(|client| Arc::as_ptr(client).addr());
        ResourceInSession { cluster: session.cluster(), session: session.id(), client, path: path.clone() }
    }

    fn has_other_client(&self, other: &ResourceInSession) -> bool {
        self.session != other.session && (self.client.is_none() || self.client != other.client)
    }
}

/// A read whose result was returned to the closure.
#[derive(Clone)]
pub(crate) struct SeenRead {
    pub(crate) place: ResourceInSession,
    /// The keys that the result depends on, or `None` if it may depend on anything in the resource.
    pub(crate) keys: Option<KeysRead>,
    /// When the client requested the result.
    pub(crate) asked_at: Moment,
    /// Identifies the read within its transaction. `None` if the read belongs to an `update` call.
    pub(crate) part: Option<Part>,
}

impl SeenRead {
    fn influence_of(&self, place: &ResourceInSession, keys: &KeysWritten) -> Influence {
        let is_same_resource = place.cluster == self.place.cluster && place.path == self.place.path;
        if is_same_resource { keys.influence_on(self.keys.as_ref()) } else { Influence::None }
    }
}

impl fmt::Display for SeenRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.part {
            Some(part) => write!(f, "the result of {part}"),
            None => write!(f, "the value that `update` read at {}", self.place.path.escape_debug()),
        }
    }
}

/// A write that a closure made outside its transaction.
pub(crate) struct OwnWrite {
    place: ResourceInSession,
    keys: KeysWritten,
    /// The [`Moment`] when the client knew that the write had been submitted to its session. `NEVER` until
    /// then.
    submitted_at: AtomicU64,
    /// The [`Moment`] when the client learned that the write had taken effect. `NEVER` until then.
    answered_at: AtomicU64,
    is_not_done: AtomicBool,
    /// Whether this write belongs to a nested transaction whose commit checks the `Influence::Unless`
    /// conditions. Such a write takes effect only if it leaves the corresponding reads of the outer closure
    /// unchanged.
    is_checked: AtomicBool,
}

impl OwnWrite {
    pub(super) fn new(place: ResourceInSession, keys: KeysWritten) -> Arc<Self> {
        let [submitted_at, answered_at] = [Moment::NEVER.0; 2].map(AtomicU64::new);
        let [is_not_done, is_checked] = [false; 2].map(AtomicBool::new);
        Arc::new(OwnWrite { place, keys, submitted_at, answered_at, is_not_done, is_checked })
    }

    /// Records that the servers will check each [`Influence::Unless`] condition when they commit this write.
    pub(crate) fn checked(&self) {
        self.is_checked.store(true, Ordering::SeqCst);
    }

    pub(crate) fn submitted(&self) {
        self.submitted_at.store(Moment::next().0, Ordering::SeqCst);
    }

    /// Records the write's outcome. After an unknown outcome, `answered_at` remains `NEVER`, because the
    /// write may still take effect at any time.
    pub(crate) fn ended(&self, effect: Effect) {
        match effect {
            Effect::NotDone => self.is_not_done.store(true, Ordering::SeqCst),
            Effect::Done => self.answered_at.store(Moment::next().0, Ordering::SeqCst),
            Effect::Unknown => {}
        }
    }

    fn may_be_done(&self) -> bool {
        !self.is_not_done.load(Ordering::SeqCst)
    }

    fn answered_at(&self) -> Moment {
        Moment(self.answered_at.load(Ordering::SeqCst))
    }

    /// Returns the earliest moment when repeating `read` is guaranteed to see this write.
    ///
    /// A session sees its own writes as soon as they are submitted. Another session can rely on seeing a
    /// write only after it has completed.
    fn visible_at(&self, read: &SeenRead) -> Moment {
        if read.place.session == self.place.session {
            Moment(self.submitted_at.load(Ordering::SeqCst))
        } else {
            self.answered_at()
        }
    }

    /// Predicts whether this write changes the result of `read`. A write that had no effect, or that the read
    /// already saw, has no influence.
    fn influence_on(&self, read: &SeenRead) -> Influence {
        let may_follow = self.may_be_done() && self.visible_at(read) > read.asked_at;
        if may_follow { read.influence_of(&self.place, &self.keys) } else { Influence::None }
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.keys.bytes()
    }
}

/// The reads and outside writes of one closure, across all of its attempts.
///
/// Code that needs both locks must lock the transaction's draft before this log.
#[derive(Default)]
pub(crate) struct ClosureLog(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    /// The reads of the current attempt.
    reads: Vec<SeenRead>,
    /// Whether the current attempt has submitted its commit or was abandoned. After that, a new write can't
    /// cause a conflict for the attempt.
    is_attempt_over: bool,
    writes: Vec<Arc<OwnWrite>>,
    /// The total size of the writes in bytes. This includes writes that weren't added to `writes` because the
    /// log had reached `WRITE_BYTES`.
    write_bytes: usize,
    /// Whether a completed write was removed from `writes` at the start of an attempt.
    has_earlier_writes: bool,
    /// Whether the closure has already caused a conflict by writing through a different client. An
    /// application's tests may do this on purpose to force a retry, so the first such conflict is retried
    /// like any other.
    has_staged_conflict: bool,
}

impl ClosureLog {
    fn entries(&self) -> MutexGuard<'_, Entries> {
        // Poisoning can be ignored, because no application code runs under this lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a new attempt. All of its reads are requested at or after `asked_at`, so they already reflect
    /// any writes that completed by then. Those writes are removed from the log.
    pub(crate) fn begin_attempt(&self, asked_at: Moment) {
        let entries = &mut *self.entries();
        entries.reads.clear();
        entries.is_attempt_over = false;
        for write in entries.writes.extract_if(.., |write| write.answered_at() <= asked_at) {
            entries.write_bytes -= write.bytes();
            entries.has_earlier_writes = true;
        }
    }

    pub(crate) fn end_attempt(&self) {
        self.entries().is_attempt_over = true;
    }

    pub(crate) fn add_read(&self, read: SeenRead) {
        self.entries().reads.push(read);
    }

    /// Returns the reads of the current attempt.
    pub(crate) fn reads(&self) -> Vec<SeenRead> {
        self.entries().reads.clone()
    }

    pub(super) fn add_write(&self, write: Arc<OwnWrite>) {
        let mut entries = self.entries();
        entries.write_bytes = entries.write_bytes.saturating_add(write.bytes());
        if entries.write_bytes <= WRITE_BYTES {
            entries.writes.push(write);
        }
    }

    /// Returns `true` if any write outside the transaction may have taken effect.
    pub(crate) fn has_written(&self) -> bool {
        let entries = self.entries();
        entries.has_earlier_writes
            || entries.write_bytes > WRITE_BYTES
            || entries.writes.iter().any(|write| write.may_be_done())
    }

    /// Returns `true` if `read` may be out of date because of one of the closure's own writes, and repeating
    /// the read would see that write.
    pub(crate) fn has_outdated(&self, read: &SeenRead) -> bool {
        let is_missed = |write: &Arc<OwnWrite>| {
            write.visible_at(read) != Moment::NEVER && write.influence_on(read) != Influence::None
        };
        self.entries().writes.iter().any(is_missed)
    }

    /// Calls `found` for each read in the current attempt whose result could change if `keys` were written to
    /// the resource `place`.
    ///
    /// Reads are skipped if the client can't predict the write's influence on them. Reads through a different
    /// client are skipped until the closure has caused its first conflict that way.
    pub(crate) fn find_affected_reads(
        &self,
        place: &ResourceInSession,
        keys: &KeysWritten,
        mut found: impl FnMut(&SeenRead, Influence),
    ) {
        let entries = self.entries();
        let is_protected =
            |read: &&SeenRead| entries.has_staged_conflict || !place.has_other_client(&read.place);
        for read in entries.reads.iter().filter(|_| !entries.is_attempt_over).filter(is_protected) {
            match read.influence_of(place, keys) {
                Influence::None | Influence::Unknown => {}
                influence => found(read, influence),
            }
        }
    }

    /// Decides whether the closure may run again after a conflict.
    ///
    /// `changed` is the part that the servers reported as changed. They report only the first such part, so a
    /// write that definitely changed any other read also prevents a retry (M8).
    ///
    /// # Errors
    /// Returns an error if one of the closure's own writes caused a conflict, or may have.
    pub(crate) fn allow_retry(&self, changed: Option<&Part>) -> Result<(), ResourceError> {
        let entries = &mut *self.entries();
        let may_play_rival = !entries.has_staged_conflict;
        let mut suspect = None;
        for read in &entries.reads {
            let is_named = read.part.as_ref() == changed;
            if is_named && entries.write_bytes > WRITE_BYTES {
                suspect = Some(read);
            }
            for write in &entries.writes {
                let is_rival = may_play_rival && write.place.has_other_client(&read.place);
                match write.influence_on(read) {
                    Influence::None => {}
                    Influence::Certain if !is_rival => return Err(own_conflict(read, "changed")),
                    Influence::Certain => entries.has_staged_conflict = true,
                    _ if !is_named => {}
                    _ if is_rival => entries.has_staged_conflict = true,
                    Influence::Unless { .. } if write.is_checked.load(Ordering::SeqCst) => {}
                    _ => suspect = Some(read),
                }
            }
        }
        suspect.map_or(Ok(()), |read| Err(own_conflict(read, "may have changed")))
    }
}

fn own_conflict(read: &SeenRead, verb: &str) -> ResourceError {
    let (whole, remedy) = match read.part {
        Some(_) => ("transaction", "add the write to the transaction with `within`"),
        None => ("update", "return the new value from the closure"),
    };
    ResourceError::PartlyDone(
        format!(
            "the closure made a write outside the {whole}, and that write {verb} {read}. The write was \
         kept, but the {whole} wrote nothing and won't be retried. To fix this, {remedy}, or move the write \
         out of the closure"
        )
        .into(),
    )
}
