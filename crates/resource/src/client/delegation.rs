//! The gateway side of delegated sessions: sends their commands, and receives the events that wake their
//! polls.

use std::sync::Arc;

use atomix_protocol::envelope::OpenReply;
use atomix_protocol::feature::Feature;
use atomix_protocol::question::KindState;
use atomix_protocol::{Index, codec};
use atomix_session::{Session, Subscription};
use bytes::Bytes;
use tokio::sync::Notify;

use crate::client::call::own_reply;
use crate::client::deferred::state_of;
use crate::client::handle::delivered;
use crate::client::opening::{KIND_SUPPORT_PAUSE, KIND_SUPPORT_TIMEOUT};
use crate::error::ResourceError;
use crate::state::operation::Operation;
use crate::state::resource::Resource;
use crate::wire::delegation::{Action, Answer, Command, Key, Name, wake_address};

/// Returns `true` if the cluster supports delegated sessions. It doesn't if its data is from a version
/// without them and the upgrade isn't finished.
///
/// A newly formed cluster enables its features once all servers have reported, and enables its resource types
/// after that. `R` must be a resource type that the first release already had. Waiting for `R` to be enabled
/// distinguishes a cluster that is still forming from one that is being upgraded.
///
/// # Errors
/// Returns an error if the cluster doesn't respond, or if it is still forming after a short wait.
pub async fn is_available<R: Resource>(session: &dyn Session) -> Result<bool, ResourceError> {
    let give_up = session.now() + KIND_SUPPORT_TIMEOUT;
    while state_of(session, R::KIND).await? == Some(KindState::Pending) {
        if give_up <= session.now() {
            return Err(ResourceError::UnknownKind(R::KIND));
        }
        session.sleep_until(session.now() + KIND_SUPPORT_PAUSE).await;
    }
    Ok(state_of(session, Feature::Delegation.name()).await? == Some(KindState::On))
}

/// Returns `true` if the cluster supports [`Action::Contend`]. It doesn't until its upgrade is finished.
///
/// # Errors
/// Returns an error if the cluster doesn't respond.
pub async fn can_contend(session: &dyn Session) -> Result<bool, ResourceError> {
    Ok(state_of(session, Feature::AlreadyHeld.name()).await? == Some(KindState::On))
}

/// Checks that the cluster supports completing a delegated session's task in a transaction.
///
/// # Errors
/// Returns [`ResourceError::NotUnderstood`] if an unfinished upgrade keeps that feature disabled. The call
/// also fails if the cluster doesn't respond.
pub async fn check_completions(session: &dyn Session) -> Result<(), ResourceError> {
    check_feature(session, Feature::AbsentCallers).await
}

/// Checks that the cluster supports [`Action::Listen`].
///
/// # Errors
/// Fails in the same cases as [`check_completions`].
pub async fn check_listening(session: &dyn Session) -> Result<(), ResourceError> {
    check_feature(session, Feature::LossNotices).await
}

/// Checks that the cluster lets delegated sessions own shards.
///
/// # Errors
/// Fails for the same reasons as [`check_completions`].
pub async fn check_shards(session: &dyn Session) -> Result<(), ResourceError> {
    check_feature(session, Feature::HttpShards).await
}

async fn check_feature(session: &dyn Session, feature: Feature) -> Result<(), ResourceError> {
    let kind = feature.name();
    match state_of(session, kind).await? {
        Some(KindState::On) => Ok(()),
        _ => Err(ResourceError::NotUnderstood { kind, operation: 1 }),
    }
}

/// Submits a delegation command immediately. The returned future resolves to the command's entry number and
/// the response.
///
/// # Errors
#[doc = crate::errors_doc!(effect)]
pub fn send(
    session: &dyn Session,
    command: &Command,
) -> impl Future<Output = Result<(Index, Answer), ResourceError>> + Send + use<> {
    // This session also carries the caller's other requests, which could fill it up. Commands that renew or
    // release something therefore use the session's reserved capacity.
    submit(session, command, command.keeps_or_frees())
}

/// Like [`send`], for a command that ends a grant but also stores data. This fails at a full quota, whereas
/// `send` would keep resending the command, and hold up the session's renewals.
///
/// # Errors
#[doc = crate::errors_doc!(effect)]
pub fn send_storing(
    session: &dyn Session,
    command: &Command,
) -> impl Future<Output = Result<(Index, Answer), ResourceError>> + Send + use<> {
    submit(session, command, false)
}

fn submit(
    session: &dyn Session,
    command: &Command,
    is_reserved: bool,
) -> impl Future<Output = Result<(Index, Answer), ResourceError>> + Send + use<> {
    let completion = if is_reserved {
        session.submit_reserved(command.encode(), &mut |_| ())
    } else {
        session.submit(command.encode(), &mut |_| ())
    };
    async move {
        let outcome = completion.await?;
        let unknown = || ResourceError::NotUnderstood { kind: Feature::Delegation.name(), operation: 1 };
        Ok((outcome.index, Answer::decode(&outcome.body).ok_or_else(unknown)?))
    }
}

/// Waits until all live clients have received the events of the log entry at `index`.
///
/// # Errors
/// Returns [`ResourceError::Unconfirmed`] if the cluster didn't confirm the delivery.
pub async fn await_delivery(session: &dyn Session, index: Index) -> Result<(), ResourceError> {
    delivered(session, None, index).await
}

/// Decodes a resource's reply to the operation `O` from the bytes in an [`Answer`].
///
/// # Errors
/// Returns an error if the command didn't reach the resource, or if the reply can't be decoded.
pub fn reply_of<R: Resource, O: Operation>(reply: &Bytes) -> Result<O::Reply, ResourceError> {
    codec::from_bytes(&own_reply(reply, R::KIND, O::NUMBER)?).map_err(|_| ResourceError::Undecodable)
}

/// Converts the reply in an [`Answer::NotOpened`] into the matching error.
#[must_use]
pub fn open_error(reply: OpenReply, wanted: &'static str, path: &str) -> ResourceError {
    match reply {
        OpenReply::WrongKind(found) => ResourceError::WrongKind { path: path.into(), wanted, found },
        OpenReply::UnknownKind => ResourceError::UnknownKind(wanted),
        OpenReply::BadPath => ResourceError::BadPath(path.into()),
        OpenReply::BadConfiguration => ResourceError::NotConfigured(path.into()),
        OpenReply::Opened { .. } => ResourceError::Undecodable,
    }
}

/// Receives the wake-up events for one poll. A gateway polls while it waits for a lock or other grant, and
/// each event tells the gateway to resume that poll.
///
/// Dropping this value without calling [`Wakes::end`] [abandons](Action::Abandon) the poll.
#[must_use = "dropping it abandons the poll"]
pub struct Wakes {
    session: Arc<dyn Session>,
    woken: Arc<Notify>,
    abandon: Option<Command>,
    _events: Subscription,
}

impl Wakes {
    /// Starts listening for the events of the poll with this number.
    ///
    /// You must call this function before you send the poll's first command.
    pub fn new(session: Arc<dyn Session>, key: Key, name: Name, number: u64) -> Self {
        let mut wakes = Wakes::of_listener(session, number);
        wakes.abandon = Some(Command::Act(key, Action::Abandon(name, number)));
        wakes
    }

    /// Like [`Wakes::new`], but for an [`Action::Listen`] or an [`Action::Watch`], which leave nothing to abandon.
    pub fn of_listener(session: Arc<dyn Session>, number: u64) -> Self {
        let woken = Arc::new(Notify::new());
        let wake = woken.clone();
        let events = session.events(wake_address(number), Box::new(move |_, _| wake.notify_one()));
        Wakes { session, woken, abandon: None, _events: events }
    }

    /// Waits until the poll should be resumed.
    pub async fn next(&self) {
        self.woken.notified().await;
    }

    /// Marks the poll as finished so that it isn't abandoned. Call this when the caller gets the poll's final
    /// response.
    pub fn end(mut self) {
        self.abandon = None;
    }
}

impl Drop for Wakes {
    fn drop(&mut self) {
        if let Some(abandon) = &self.abandon {
            self.session.submit_detached(abandon.encode());
        }
    }
}

impl std::fmt::Debug for Wakes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Wakes").finish_non_exhaustive()
    }
}
