//! The commands of delegated sessions (L31), and their responses. These types are part of the wire format, so
//! a released variant must never change.

use atomix_protocol::envelope::OpenReply;
use atomix_protocol::feature::Feature;
use atomix_protocol::tags::DELEGATION;
use atomix_protocol::{Index, InstanceId, ResourceId, Sequence, SessionId, codec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::state::operation::Operation;
use crate::wire::idempotency::{Hash, hash};
use crate::wire::path::is_valid_path;

/// The sequence number that a resource sees whenever a delegated session requests a lock, permit or other
/// grant. It is the same for every such request.
pub const REQUEST: Sequence = Sequence(1);
/// The [`Action::End`] code for a task that was completed. A transaction that completes the task records the
/// same code.
pub const DONE: u8 = 1;
/// The maximum size of a request's idempotency key, and of each command body that the session stores for
/// later, in bytes.
const KEPT_BYTES: usize = 255;
/// The bit that distinguishes a [`wake_address`] from a real instance ID.
const WAKE: u64 = 1 << 61;
const HALF: usize = size_of::<Hash>() / 2;

/// Returns a 16-byte hash of a list of byte strings.
#[must_use]
pub fn digest(parts: &[&[u8]]) -> [u8; 16] {
    hash(parts)
}

/// Combines the [terms](Ask::terms) of a request with the key that identifies who sent it, for
/// [`Action::Contend`]. Each of the two provides half of the result.
#[must_use]
pub fn keyed_terms(mut terms: Hash, key: &[u8]) -> Hash {
    terms[HALF..].copy_from_slice(&hash([key])[HALF..]);
    terms
}

/// Splits the result of [`keyed_terms`] into the parts that stand for the parameters and for the key.
pub(crate) fn parameters_and_key(terms: &Hash) -> (&[u8], &[u8]) {
    terms.split_at(HALF)
}

/// Returns the instance ID to which the event that wakes a poll is addressed. No real instance has this ID.
pub(crate) fn wake_address(poll: u64) -> InstanceId {
    InstanceId(WAKE | (poll % WAKE))
}

/// A command that a gateway sends to create or use a delegated session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Turns the session that sends this command into a delegated session. The response is the same as for
    /// [`Action::Renew`].
    Delegate(Terms),
    /// Performs an action in the delegated session that the key identifies.
    Act(Key, Action),
}

/// The credentials, TTL and limits of a new delegated session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The value that later requests must present in [`Key::secret`].
    pub secret: Hash,
    /// The value that later requests must present in [`Key::caller`].
    pub caller: Hash,
    /// How long the session stays open without a request, in milliseconds.
    pub ttl_ms: u64,
    /// The gateway that opened the session, and the caller that it was opened for. The session counts toward
    /// the session limits of both.
    pub origin: Origin,
    /// The maximum number of sessions that the gateway in `origin` may have.
    pub gateway_sessions: u64,
    /// The maximum number of sessions that the caller in `origin` may have at that gateway.
    pub caller_sessions: u64,
}

/// Identifies the gateway that opened a delegated session, and the caller that it was opened for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Origin {
    /// A random number that identifies the gateway.
    pub gateway: u64,
    /// A number that the gateway derives from the caller's credentials.
    pub caller: u64,
}

/// The credentials with which a caller proves that it owns a delegated session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// The ID of the delegated session.
    pub session: SessionId,
    /// The digest of the caller's session secret.
    pub secret: Hash,
    /// The digest of the session secret and the caller's credentials. If the client has a name, that name is
    /// the only credential included.
    pub caller: Hash,
}

/// An action that a caller performs in its delegated session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Renews the session and all of its grants.
    Renew,
    /// Closes the session and releases everything that it holds.
    Close,
    /// Requests a lock, permit or other grant. If the session already has a request or grant with the same
    /// name, this polls the request or renews the grant instead.
    Ask(Box<Ask>, Poll),
    /// Continues polling for the request that has these [terms](Ask::terms).
    ///
    /// This action never creates a request, because the caller may have released the grant in the meantime.
    Resume(Name, Hash, Poll),
    /// Ends the poll with this number, because the caller is no longer waiting for it. If a grant was
    /// reported only in this poll's response, the grant is released.
    Abandon(Name, u64),
    /// Cancels a request that is still waiting.
    Withdraw(Name),
    /// Ends a grant that the session holds.
    End {
        /// The type and path of the grant.
        name: Name,
        /// The number of the grant within the session.
        number: u64,
        /// The gateway's code for how the grant ends. A retry must use the same code.
        how: u8,
        /// The command to apply instead of [`Ask::release`], if any.
        call: Option<Call>,
    },
    /// Applies a command that extends the grant with this number, and then renews the grant.
    Extend(Name, u64, Call),
    /// Like `Ask`, but for a grant that only one of the session's users may have at a time. The terms must
    /// come from [`keyed_terms`], and only a request with the same key counts as a retry.
    ///
    /// This action needs the `(0.2.0 already held)` feature.
    Contend(Box<Ask>, Poll),
    /// Returns the session's recent losses. The next loss, or the end of the session, then wakes the poll
    /// with this number. Unlike the other actions, this one doesn't keep the session open.
    ///
    /// This action needs the `(0.3.0 loss notices)` feature.
    Listen(u64),
    /// Renews the session, and asks what the resource offers to the grant with this name. Unless the poll's
    /// wait is zero, the session's next event wakes the poll.
    ///
    /// This action needs the `(0.3.0 http shards)` feature.
    Watch(Name, Poll),
}

/// Identifies a request within a delegated session. Two requests with the same name count as the same
/// request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Name {
    /// The gateway's code for the type of grant.
    pub kind: u8,
    /// The path of the resource.
    pub path: String,
    /// The idempotency key, if this is a request to take a task. A session can take many tasks at the same
    /// path, and uses each key only once.
    pub key: Option<String>,
}

/// A delegated session's request for a grant, together with the commands that manage the grant later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    /// The name that identifies the request within the session.
    pub name: Name,
    /// A digest of the parameters that must be the same when the request is repeated.
    pub terms: Hash,
    /// The resource type. If the resource doesn't exist, it is created with its default configuration.
    pub resource_kind: String,
    /// The command that requests the grant.
    pub request: Call,
    /// The command to apply if the caller repeats the request, for example to update a group member's data.
    pub repeat: Option<Call>,
    /// The command that cancels the request, or releases a grant that the caller hasn't seen yet.
    pub cancel: Call,
    /// The command that releases the grant.
    pub release: Call,
    /// Whether to apply `release` before the usual session cleanup when the caller closes the session.
    pub is_released_at_close: bool,
    /// The maximum number of grants that the session may hold or wait for at the same time.
    pub max_holdings: u64,
}

/// A gateway's long poll for a lock, permit or other grant. The gateway polls on behalf of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Poll {
    /// A number that is unique among the polls of the gateway's own session.
    pub number: u64,
    /// The time within which the gateway will resume the poll, in milliseconds. Zero ends the poll.
    pub wait_ms: u64,
}

/// An encoded command for one of the built-in resource types.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    pub(crate) number: u16,
    pub(crate) body: Bytes,
}

impl Call {
    /// Returns whether this is a call of the operation `O`.
    #[must_use]
    pub fn is<O: Operation>(&self) -> bool {
        self.number == O::NUMBER
    }

    /// Encodes `command` together with its operation number.
    #[must_use]
    pub fn of<O: Operation>(command: &O) -> Self {
        Call { number: O::NUMBER, body: codec::to_bytes(command) }
    }
}

/// The response to a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The action was performed, either now or by an earlier request.
    Done,
    /// The session and its grants were renewed.
    Renewed(Renewal),
    /// The session holds the requested grant. If [`Ask::repeat`] or the command of an `Extend` action was
    /// applied, the bytes hold its reply.
    Granted(Box<Promise>, Option<Bytes>),
    /// The request is waiting. An event will wake the poll when the gateway should resume it.
    Waiting,
    /// The request wasn't granted before the wait ended.
    Busy,
    /// The resource dropped the waiting request. To find out why, repeat the request.
    Dismissed,
    /// The resource was deleted while the request was waiting.
    Deleted,
    /// The resource could not be opened.
    NotOpened(OpenReply),
    /// The resource didn't perform the command. The bytes hold its reply.
    Refused(Bytes),
    /// The session has ended, or the secret is wrong.
    Ended,
    /// The session belongs to another client.
    Foreign,
    /// The session already requested this grant with different terms.
    OtherTerms,
    /// The idempotency key was already used to take a task, and that grant has ended.
    KeyUsed,
    /// The command was rejected because it would exceed a limit.
    Full(Shortage),
    /// The session still holds the grant, which has this number.
    StillHeld(u64),
    /// The session never held a grant with this number at this path.
    NoSuchGrant,
    /// The session lost the grant.
    Lost,
    /// The session's hold on the task ended too long ago, so the servers no longer know how it ended.
    Forgotten,
    /// The caller already ended its hold on the task in a different way. The value is the code that it sent
    /// then.
    EndedOtherwise(u8),
    /// A request with another key is waiting for the same grant in this session.
    AlreadyWaiting,
    /// The grants that the session recently lost, ordered by number.
    Losses(Vec<Loss>),
    /// The session was renewed. The bytes are the resource's offers, or `None` if the session doesn't hold
    /// the watched grant.
    Watched(Renewal, Option<Bytes>),
}

/// The limit that caused the servers to reject a command of a delegated session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shortage {
    /// The gateway reached its session limit, [`Terms::gateway_sessions`].
    GatewaySessions,
    /// The caller reached its session limit, [`Terms::caller_sessions`].
    CallerSessions,
    /// The session reached its limit on grants, [`Ask::max_holdings`].
    Holdings,
    /// With one more grant, the response to a renewal would be too large to send.
    Bytes,
}

/// The result of renewing a delegated session, which lists what the session holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// The minimum time for which the session stays open, in milliseconds of cluster time. The period starts
    /// at the renewal's log entry.
    pub valid_ms: u64,
    /// The grants that the session holds, ordered by number.
    pub grants: Vec<Promise>,
    /// The grants that the session recently lost, ordered by number.
    pub lost: Vec<Loss>,
}

/// A grant that a delegated session holds, and the time for which the caller can rely on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// The number of the grant within the session.
    pub number: u64,
    /// The name under which the grant was requested.
    pub name: Name,
    /// How long the grant is guaranteed not to go to another request, in milliseconds of cluster time. The
    /// period starts at the log entry that produced this response.
    pub valid_ms: u64,
    /// The ID of the resource that issued the grant.
    pub resource: ResourceId,
    /// The grant's fencing token. See [`Held::token`](crate::delegation::Held::token).
    pub token: Option<Index>,
    /// The resource's description of the grant. See [`Held::details`](crate::delegation::Held::details).
    pub details: Bytes,
    /// The data that was delivered with the grant. See [`Held::data`](crate::delegation::Held::data).
    pub data: Bytes,
}

/// A grant that a delegated session lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The number of the grant within the session.
    pub number: u64,
    /// The name under which the grant was requested.
    pub name: Name,
    /// `true` if an operator revoked the grant, and `false` if the resource withdrew it.
    pub is_revoked: bool,
}

impl Command {
    /// Returns the path of the resource that the command applies to, or `None` if it applies to the whole
    /// session.
    pub(crate) fn path(&self) -> Option<&str> {
        let Command::Act(_, action) = self else { return None };
        match action {
            Action::Ask(ask, _) | Action::Contend(ask, _) => Some(&ask.name.path),
            Action::Resume(name, ..)
            | Action::Abandon(name, _)
            | Action::Watch(name, _)
            | Action::Withdraw(name)
            | Action::End { name, .. }
            | Action::Extend(name, ..) => Some(&name.path),
            Action::Renew | Action::Close | Action::Listen(_) => None,
        }
    }

    /// Returns the request for a grant, if the command makes one.
    pub(crate) fn ask(&self) -> Option<&Ask> {
        match self {
            Command::Act(_, Action::Ask(ask, _) | Action::Contend(ask, _)) => Some(ask),
            _ => None,
        }
    }

    /// Returns the features that must be enabled for the servers to apply the command.
    pub(crate) fn features(&self) -> &'static [Feature] {
        match self {
            Command::Act(_, Action::Contend(..)) => &[Feature::Delegation, Feature::AlreadyHeld],
            Command::Act(_, Action::Listen(_)) => &[Feature::Delegation, Feature::LossNotices],
            Command::Act(_, Action::Watch(..)) => &[Feature::Delegation, Feature::HttpShards],
            _ => &[Feature::Delegation],
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        codec::tagged(DELEGATION, self, &[])
    }

    /// Decodes a command. Rejects a request that would make the session store more than a small amount of
    /// data, because no quota covers that data.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let command: Self = codec::from_bytes(bytes.strip_prefix(&[DELEGATION])?).ok()?;
        let Some(Ask { name, cancel, release, .. }) = command.ask() else { return Some(command) };
        let kept = [name.key.as_ref().map_or(0, String::len), cancel.body.len(), release.body.len()];
        (is_valid_path(&name.path) && kept.iter().all(|bytes| *bytes <= KEPT_BYTES)).then_some(command)
    }

    /// Returns whether the command only maintains or releases what the session already has. Such commands
    /// have a separate rate limit (A4), so that a client's other traffic can't delay them.
    pub(crate) fn keeps_or_frees(&self) -> bool {
        !matches!(self, Command::Delegate(_)) && self.ask().is_none()
    }
}

impl Answer {
    pub(crate) fn encode(&self) -> Bytes {
        codec::tagged(DELEGATION, self, &[])
    }

    pub(crate) fn decode(reply: &[u8]) -> Option<Self> {
        codec::from_bytes(reply.strip_prefix(&[DELEGATION])?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name() -> Name {
        Name { kind: 5, path: "/a".into(), key: Some("k".into()) }
    }

    fn call(number: u16) -> Call {
        Call { number, body: Bytes::from_static(&[9]) }
    }

    fn ask() -> Ask {
        Ask {
            name: name(),
            terms: [0; 16],
            resource_kind: "q".into(),
            request: call(1),
            repeat: None,
            cancel: call(2),
            release: call(3),
            is_released_at_close: true,
            max_holdings: 8,
        }
    }

    const NAME: &[u8] = b"\x05\x02/a\x01\x01k";
    const KEY: Key = Key { session: SessionId(7), secret: [1; 16], caller: [2; 16] };
    const POLL: Poll = Poll { number: 4, wait_ms: 6 };

    #[test]
    fn golden_bytes_of_commands() {
        let Key { secret, caller, .. } = KEY;
        let origin = Origin { gateway: 4, caller: 5 };
        let terms = Terms { secret, caller, ttl_ms: 3, origin, gateway_sessions: 6, caller_sessions: 7 };
        let delegate = [&[63, 0][..], &secret, &caller, &[3, 4, 5, 6, 7]].concat();
        assert_eq!(Command::Delegate(terms).encode(), delegate);
        let asked = [1, b'q', 1, 1, 9, 0, 2, 1, 9, 3, 1, 9, 1, 8, 4, 6];
        let actions: [(_, &[&[u8]]); 11] = [
            (Action::Renew, &[&[0]]),
            (Action::Close, &[&[1]]),
            (Action::Ask(ask().into(), POLL), &[&[2], NAME, &[0; 16], &asked]),
            (Action::Resume(name(), [0; 16], POLL), &[&[3], NAME, &[0; 16], &[4, 6]]),
            (Action::Abandon(name(), 4), &[&[4], NAME, &[4]]),
            (Action::Withdraw(name()), &[&[5], NAME]),
            (Action::End { name: name(), number: 8, how: 2, call: None }, &[&[6], NAME, &[8, 2, 0]]),
            (Action::Extend(name(), 8, call(1)), &[&[7], NAME, &[8, 1, 1, 9]]),
            (Action::Contend(ask().into(), POLL), &[&[8], NAME, &[0; 16], &asked]),
            (Action::Listen(4), &[&[9, 4]]),
            (Action::Watch(name(), POLL), &[&[10], NAME, &[4, 6]]),
        ];
        for (action, parts) in actions {
            let command = Command::Act(KEY, action);
            assert_eq!(command.encode(), [&[63, 1, 7][..], &secret, &caller, &parts.concat()].concat());
            assert_eq!(Command::decode(&command.encode()), Some(command));
        }
        assert_eq!(wake_address(3), InstanceId(0x2000_0000_0000_0003));
        assert_eq!(keyed_terms([7; 16], b"k")[..], [&[7; 8], &digest(&[b"k"])[8..]].concat());
    }

    #[test]
    fn golden_bytes_of_answers() {
        let (details, data) = (Bytes::from_static(b"d"), Bytes::new());
        let (resource, token) = (ResourceId(3), Some(Index(4)));
        let promise = Promise { number: 1, name: name(), valid_ms: 2, resource, token, details, data };
        let lost = vec![Loss { number: 6, name: name(), is_revoked: true }];
        let renewed = Answer::Renewed(Renewal { valid_ms: 9, grants: Vec::new(), lost });
        assert_eq!(renewed.encode(), [&[63, 1, 9, 0, 1, 6], NAME, &[1]].concat());
        let renewal = Renewal { valid_ms: 9, grants: Vec::new(), lost: Vec::new() };
        assert_eq!(Answer::Watched(renewal, Some("o".into())).encode()[..], [63, 21, 9, 0, 0, 1, 1, b'o']);
        let granted = [&[63, 2, 1], NAME, &[2, 3, 1, 4, 1, b'd', 0, 0]].concat();
        assert_eq!(Answer::Granted(promise.into(), None).encode(), granted);
        let short: [(_, &[u8]); 19] = [
            (Answer::Done, &[0]),
            (Answer::Waiting, &[3]),
            (Answer::Busy, &[4]),
            (Answer::Dismissed, &[5]),
            (Answer::Deleted, &[6]),
            (Answer::NotOpened(OpenReply::BadPath), &[7, 3]),
            (Answer::Refused(Bytes::from_static(&[5])), &[8, 1, 5]),
            (Answer::Ended, &[9]),
            (Answer::Foreign, &[10]),
            (Answer::OtherTerms, &[11]),
            (Answer::KeyUsed, &[12]),
            (Answer::Full(Shortage::Bytes), &[13, 3]),
            (Answer::StillHeld(2), &[14, 2]),
            (Answer::NoSuchGrant, &[15]),
            (Answer::Lost, &[16]),
            (Answer::Forgotten, &[17]),
            (Answer::EndedOtherwise(1), &[18, 1]),
            (Answer::AlreadyWaiting, &[19]),
            (Answer::Losses(Vec::new()), &[20, 0]),
        ];
        for (answer, bytes) in short {
            assert_eq!(answer.encode(), [&[63], bytes].concat());
            assert_eq!(Answer::decode(&answer.encode()), Some(answer));
        }
    }

    #[test]
    fn a_request_that_would_keep_much_is_malformed() {
        let large = Call { number: 2, body: vec![0; KEPT_BYTES + 1].into() };
        let command = Command::Act(KEY, Action::Ask(Ask { cancel: large, ..ask() }.into(), POLL));
        assert_eq!(Command::decode(&command.encode()), None);
    }
}
