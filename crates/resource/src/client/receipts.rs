//! Runs on clients: gives the key of a request to the write of a handle or a transaction.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_protocol::Index;
use atomix_protocol::oversize::ReplyTooLarge;
use atomix_session::{Completion, NotDone, Outcome, Session, SessionError};
use bytes::Bytes;

use crate::error::ResourceError;
use crate::wire::receipts::{Hash, KEPT_FOR, Keyed, LEVEL, MOST_BYTES, NOTE_BYTES, Verdict, hash};

/// A handle whose write can have an idempotency key.
pub trait Keyable {
    /// Returns a handle whose command gets the key. Watches, requests for grants and releases get none.
    ///
    /// A further write may follow one that has left no receipt. Otherwise it is not sent, and fails as
    /// *unknown*. A write with a key does not wait for the client's next session.
    ///
    /// The reply to a repeat lacks the value that a write of a map or a value has replaced.
    #[must_use]
    fn keyed(&self, request: &KeyedRequest) -> Self;
}

/// What the servers have found for a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The key was new, and has the receipt of this request now.
    Recorded,
    /// An earlier request has made the write. This one has got its index and its reply, and this note.
    Replayed(Bytes),
    /// An earlier request has ended without a write, and has left this note. No write with the key follows.
    Noted(Bytes),
    /// [`KeyedRequest::close`] came too late: an earlier request has made the write. Repeat it for the reply.
    Applied,
    /// The key belongs to another request.
    Reused,
    /// The table of receipts is full, so a new key is refused.
    Full,
    /// A server has an earlier version.
    Unsupported,
}

/// A request with an idempotency key. Clones share its progress.
#[derive(Clone)]
pub struct KeyedRequest(Arc<Shared>);

struct Shared {
    key: Hash,
    fingerprint: Hash,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    note: Bytes,
    /// Whether a write of this request may have a receipt.
    is_taken: bool,
    finding: Option<Finding>,
}

impl KeyedRequest {
    /// Makes a request. `key` has the caller's identity and key. `request` has all that decides the effect.
    #[must_use]
    pub fn new(key: &[&[u8]], request: &[&[u8]]) -> Self {
        let fingerprint = hash(key.iter().chain(request));
        KeyedRequest(Arc::new(Shared { key: hash(key), fingerprint, progress: Mutex::default() }))
    }

    /// Sets the bytes that the receipt of the next write keeps. It keeps none of more than [`NOTE_BYTES`].
    pub fn set_note(&self, note: Bytes) {
        self.progress().note = if note.len() <= NOTE_BYTES { note } else { Bytes::new() };
    }

    /// Returns what the servers have found. `None` if they have not decided about the key.
    #[must_use]
    pub fn finding(&self) -> Option<Finding> {
        self.progress().finding.clone()
    }

    /// Ends a request that has made no write, with a note for its repeats. After [`Finding::Recorded`], no
    /// write with this key takes effect, also if it is on its way. The client needs the right to write at
    /// `path`, and the request's write must be at this path too.
    ///
    /// # Errors
    #[doc = crate::errors_doc!(effect)]
    pub async fn close(
        &self,
        session: &dyn Session,
        path: &str,
        note: Bytes,
    ) -> Result<Finding, ResourceError> {
        let keyed = Keyed { key: self.0.key, fingerprint: self.0.fingerprint, note, command: None };
        let outcome = match session.submit(keyed.encode(path), &mut |_| ()).await {
            Err(SessionError::NotDone(NotDone::UnknownKind)) => return Ok(Finding::Unsupported),
            outcome => outcome?,
        };
        match Verdict::decode(&outcome.body) {
            Some((verdict, _)) => finding_of(verdict).ok_or(ResourceError::NotDone(NotDone::Malformed)),
            None => Ok(Finding::Unsupported),
        }
    }

    /// Begins a write.
    pub(crate) fn attempt(&self) -> Attempt {
        let mut progress = self.progress();
        let is_allowed = !std::mem::replace(&mut progress.is_taken, true);
        Attempt { request: self.clone(), is_allowed }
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

/// Returns `None` if the verdict leaves the key open.
fn finding_of(verdict: Verdict) -> Option<Finding> {
    match verdict {
        Verdict::Recorded => Some(Finding::Recorded),
        Verdict::Replayed(_, note) => Some(Finding::Replayed(note)),
        Verdict::Noted(note) => Some(Finding::Noted(note)),
        Verdict::Applied => Some(Finding::Applied),
        Verdict::Reused => Some(Finding::Reused),
        Verdict::Full => Some(Finding::Full),
        Verdict::NotRecorded | Verdict::Deleted => None,
    }
}

/// One write of a request.
#[derive(Clone)]
pub(crate) struct Attempt {
    request: KeyedRequest,
    /// `false` if an earlier write may have a receipt. This one would get the reply of that one.
    is_allowed: bool,
}

impl Attempt {
    /// Submits an encoded operation or commit immediately. `path` is any path that the client has open.
    pub(crate) fn submit(&self, session: &dyn Session, path: &str, command: Bytes) -> Completion {
        if !self.is_allowed {
            let reason = "a key covers one write, and this request has made another one";
            return Completion::ready(Err(SessionError::Unknown(reason.into())));
        }
        let Shared { key, fingerprint, .. } = *self.request.0;
        let note = self.request.progress().note.clone();
        session.submit(Keyed { key, fingerprint, note, command: Some(command) }.encode(path), &mut |_| ())
    }

    /// Records the finding. Returns the outcome of the inner command, or why it has none (M11).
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
            // The client itself has answered that the resource is deleted.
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
        Verdict::Replayed(index, _) => return Ok(Outcome { index, body }),
        Verdict::Deleted => return Err(ResourceError::Deleted),
        Verdict::Noted(_) => "an earlier request with this key has ended without a write".into(),
        Verdict::Applied | Verdict::Reused => "the key belongs to another request".into(),
        Verdict::Full => format!(
            "the receipts of the last {} minutes have {} MiB; retry later",
            KEPT_FOR.as_secs() / 60,
            MOST_BYTES >> 20
        ),
    };
    Err(ResourceError::Declined(format!("not done: {reason}")))
}
