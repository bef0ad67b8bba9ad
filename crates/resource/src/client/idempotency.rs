//! Attaches a request's idempotency key to a handle's write or to a transaction's commit (M11).

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::OperationStatus;
use atomix_protocol::feature::Feature;
use atomix_protocol::oversize::ReplyTooLarge;
use atomix_protocol::question::KindState;
use atomix_protocol::trouble::{FindTroubles, TroublePage};
use atomix_protocol::{Index, codec};
use atomix_session::{Completion, NotDone, Outcome, Session, SessionError};
use bytes::Bytes;

use crate::client::deferred::state_of;
use crate::error::ResourceError;
use crate::wire::idempotency::{
    Hash, KEPT_FOR, Keyed, LEVEL, MOST_BYTES, NOTE_BYTES, RecordUsage, Verdict, WriteNumber, hash,
};

/// A handle whose write can carry an idempotency key.
pub trait Keyable {
    /// Returns a copy of this handle whose next write carries the idempotency key of `request`.
    ///
    /// Watches, requests for grants and releases never carry the key.
    ///
    /// A key covers only one write. If an earlier write of the same request may have left an idempotency
    /// record, any further write isn't sent, and fails with an *unknown* outcome.
    ///
    /// A write with a key doesn't wait for session recovery. If the servers replay the reply to a map or
    /// value write, that reply omits the value that the write replaced.
    #[must_use]
    fn keyed(&self, request: &KeyedRequest) -> Self;
}

/// What the servers found when they looked up an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The key was new, and the servers stored an idempotency record for this request.
    Recorded,
    /// An earlier request already performed the write, so this request received the original entry number and
    /// reply. The bytes are the note that was stored in the idempotency record.
    Replayed(Bytes),
    /// An earlier request finished without writing anything, and stored this note in the idempotency record.
    /// The key can no longer be used for a write.
    Noted(Bytes),
    /// [`KeyedRequest::close`] was called too late, because an earlier request already performed the write.
    /// Repeat the write to get its reply.
    Applied,
    /// The key was already used for a different request.
    Reused,
    /// The key is new, but was rejected because there is no space for more idempotency records.
    Full,
    /// An unfinished upgrade keeps idempotency keys disabled.
    Unsupported,
    /// The key has no record, and its writer has already used this number or a higher one. An earlier request
    /// with this key may have performed the write.
    StaleNumber,
    /// The key has no record, and its number was withheld although the cluster now [accepts
    /// numbers](accepts_numbers).
    NeedsNumber,
}

/// Returns whether the cluster accepts the numbers of writes. An unfinished upgrade keeps them disabled.
///
/// # Errors
/// Returns an error if the cluster doesn't respond.
pub async fn accepts_numbers(session: &dyn Session) -> Result<bool, ResourceError> {
    Ok(state_of(session, Feature::NumberedWrites.name()).await? == Some(KindState::On))
}

/// Returns how much of the space for idempotency records is used, or `None` if the server is too old to say.
///
/// # Errors
/// Returns an error if the cluster doesn't respond, or if the client lacks the `read` permission at `/`.
pub async fn record_usage(session: &dyn Session) -> Result<Option<RecordUsage>, ResourceError> {
    // Every path starts with a slash, which sorts before a zero, so this asks for an empty last page.
    let answer = session.query(FindTroubles::after("0").encode(), Consistency::Linearizable).await?;
    let decoded = codec::take_from_bytes::<(OperationStatus, TroublePage, RecordUsage)>(&answer.body);
    Ok(decoded.ok().map(|((.., usage), _)| usage))
}

/// A request that has an idempotency key. All clones share the state of the request.
#[derive(Clone)]
pub struct KeyedRequest(Arc<Shared>);

struct Shared {
    key: Hash,
    fingerprint: Hash,
    number: Option<WriteNumber>,
    withholds_number: bool,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    note: Bytes,
    /// Whether the idempotency key is already in use, because a write with it is in flight or may have been
    /// recorded.
    is_taken: bool,
    finding: Option<Finding>,
}

impl KeyedRequest {
    /// Creates a request with an idempotency key.
    ///
    /// `key` must contain the caller's identity and the key that the caller chose. `request` must contain
    /// everything that determines the request's effect, so that the servers can detect a key that is reused
    /// for a different request.
    #[must_use]
    pub fn new(key: &[&[u8]], request: &[&[u8]]) -> Self {
        let fingerprint = hash(key.iter().chain(request));
        let (key, progress) = (hash(key), Mutex::default());
        KeyedRequest(Arc::new(Shared { key, fingerprint, number: None, withholds_number: false, progress }))
    }

    /// Makes this new request one of a writer's numbered writes. Its record then replaces that of the
    /// writer's previous write, and the servers reject lower numbers.
    ///
    /// `writer` must contain the caller's identity and the ID that the caller chose, and the request's key
    /// must determine both `writer` and `number`. Pass the result of [`accepts_numbers`] as `is_accepted`.
    #[must_use]
    pub fn numbered(self, writer: &[&[u8]], number: u64, is_accepted: bool) -> Self {
        let number = Some(WriteNumber { writer: hash(writer), number });
        let progress = Mutex::default();
        KeyedRequest(Arc::new(Shared { number, withholds_number: !is_accepted, progress, ..*self.0 }))
    }

    /// Sets the note to store in the idempotency record of the next write.
    ///
    /// A note that is longer than [`NOTE_BYTES`] is replaced by an empty one.
    pub fn set_note(&self, note: Bytes) {
        self.progress().note = if note.len() <= NOTE_BYTES { note } else { Bytes::new() };
    }

    /// Returns what the servers found for the key, or `None` if they haven't made a decision about it.
    #[must_use]
    pub fn finding(&self) -> Option<Finding> {
        self.progress().finding.clone()
    }

    /// Finishes a request that performed no write, and stores `note` for any retries of the request.
    ///
    /// If this method returns [`Finding::Recorded`], no write with this key can take effect, even one that is
    /// already in flight.
    ///
    /// The client needs the `write` permission at `path`. The write that the request would have performed
    /// must be at the same path.
    ///
    /// # Errors
    #[doc = crate::errors_doc!(effect)]
    pub async fn close(
        &self,
        session: &dyn Session,
        path: &str,
        note: Bytes,
    ) -> Result<Finding, ResourceError> {
        let outcome = match session.submit(self.encode(path, note, None), &mut |_| ()).await {
            Err(SessionError::NotDone(NotDone::UnknownKind)) => return Ok(Finding::Unsupported),
            outcome => outcome?,
        };
        match Verdict::decode(&outcome.body) {
            Some((verdict, _)) => finding_of(verdict).ok_or(ResourceError::NotDone(NotDone::Malformed)),
            None => Ok(Finding::Unsupported),
        }
    }

    /// Starts a write. The write claims the idempotency key, unless an earlier write already claimed it.
    pub(crate) fn attempt(&self) -> Attempt {
        let mut progress = self.progress();
        let is_allowed = !std::mem::replace(&mut progress.is_taken, true);
        Attempt { request: self.clone(), is_allowed }
    }

    fn encode(&self, path: &str, note: Bytes, command: Option<Bytes>) -> Bytes {
        let Shared { key, fingerprint, number, withholds_number, .. } = *self.0;
        let keyed = Keyed { key, fingerprint, note, command, number };
        if withholds_number { keyed.encode_withholding(path) } else { keyed.encode(path) }
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.0.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for KeyedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyedRequest").finish_non_exhaustive()
    }
}

/// Converts the servers' verdict into a `Finding`. Returns `None` if the key remains unused.
fn finding_of(verdict: Verdict) -> Option<Finding> {
    match verdict {
        Verdict::Recorded => Some(Finding::Recorded),
        Verdict::Replayed(_, note) => Some(Finding::Replayed(note)),
        Verdict::Noted(note) => Some(Finding::Noted(note)),
        Verdict::Applied => Some(Finding::Applied),
        Verdict::Reused => Some(Finding::Reused),
        Verdict::Full => Some(Finding::Full),
        Verdict::StaleNumber => Some(Finding::StaleNumber),
        Verdict::NeedsNumber => Some(Finding::NeedsNumber),
        Verdict::NotRecorded | Verdict::Deleted => None,
    }
}

/// One write that is made on behalf of a `KeyedRequest`.
#[derive(Clone)]
pub(crate) struct Attempt {
    request: KeyedRequest,
    /// Whether this write may be sent. It must not be sent if an earlier write may have left an idempotency
    /// record, because it would then receive the earlier write's reply.
    is_allowed: bool,
}

impl Attempt {
    /// Immediately submits an encoded operation or commit with the idempotency key. `path` can be any path
    /// that the client has open.
    pub(crate) fn submit(&self, session: &dyn Session, path: &str, command: Bytes) -> Completion {
        if !self.is_allowed {
            let reason = "an idempotency key covers only one write, but this request made more than one";
            return Completion::ready(Err(SessionError::Unknown(reason.into())));
        }
        let note = self.request.progress().note.clone();
        session.submit(self.request.encode(path, note, Some(command)), &mut |_| ())
    }

    /// Records what the servers found for the key, and returns the outcome of the wrapped command (M11).
    ///
    /// The outer error means that the servers didn't run the command, for example because the key was reused.
    pub(crate) fn settle(
        &self,
        outcome: Result<Outcome, SessionError>,
    ) -> Result<Result<Outcome, SessionError>, ResourceError> {
        let (finding, result) = match outcome {
            _ if !self.is_allowed => return Ok(outcome),
            Ok(Outcome { index, body }) if let Some((verdict, reply)) = Verdict::decode(&body) => {
                let result = inner_outcome(&verdict, index, reply);
                (finding_of(verdict), result.map(Ok))
            }
            Ok(Outcome { ref body, .. }) if ReplyTooLarge::decode(body).is_some() => return Ok(outcome),
            // The client generated this outcome itself, because it knows that the resource was deleted.
            Ok(Outcome { index: Index::ZERO, .. }) => (None, Ok(outcome)),
            Ok(_) | Err(SessionError::NotDone(NotDone::UnknownKind)) => {
                (Some(Finding::Unsupported), Err(ResourceError::NotUnderstood { kind: LEVEL, operation: 1 }))
            }
            Err(SessionError::NotDone(_)) => (None, Ok(outcome)),
            Err(_) => return Ok(outcome),
        };
        let mut progress = self.request.progress();
        progress.is_taken = matches!(finding, Some(Finding::Recorded | Finding::Replayed(_)));
        progress.finding = finding;
        result
    }
}

fn inner_outcome(verdict: &Verdict, index: Index, body: Bytes) -> Result<Outcome, ResourceError> {
    let reason = match *verdict {
        Verdict::Recorded | Verdict::NotRecorded => return Ok(Outcome { index, body }),
        Verdict::Replayed(..) if ReplyTooLarge::decode(&body).is_some() => {
            let reason = "done, but the cluster dropped the large response to make space for newer writes";
            return Err(ResourceError::Done(String::from(reason).into()));
        }
        Verdict::Replayed(index, _) => return Ok(Outcome { index, body }),
        Verdict::Deleted => return Err(ResourceError::Deleted),
        Verdict::Noted(_) => {
            "an earlier request with this idempotency key finished without writing anything".into()
        }
        Verdict::Applied | Verdict::Reused => {
            "this idempotency key was already used for a different request".into()
        }
        Verdict::StaleNumber => "this writer has already used this number or a higher one".into(),
        Verdict::NeedsNumber => "the cluster was just upgraded, and needs this write's number".into(),
        Verdict::Full => format!(
            "the idempotency records from the last {} minutes have reached their limit of {} MiB; retry \
             later",
            KEPT_FOR.as_secs() / 60,
            MOST_BYTES >> 20
        ),
    };
    Err(ResourceError::Declined(format!("not done: {reason}").into()))
}
