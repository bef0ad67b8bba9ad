//! The commands of delegated sessions, and their answers. Wire format: a released variant never changes.

use atomix_protocol::envelope::OpenReply;
use atomix_protocol::tags::DELEGATION;
use atomix_protocol::{Index, InstanceId, ResourceId, Sequence, SessionId, codec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::state::operation::Operation;
use crate::wire::path::is_valid_path;
use crate::wire::receipts::{Hash, hash};

/// The sequence with which a resource sees the request of each holding.
pub const REQUEST: Sequence = Sequence(1);
/// The code of [`Action::End`] for a take that is done. A transaction that completes a take records it too.
pub const DONE: u8 = 1;
/// Maximum bytes of the key of a take, and of each call that a holding keeps.
const KEPT_BYTES: usize = 255;
/// The bit of a [`wake_address`].
const WAKE: u64 = 1 << 61;

/// Hashes several parts.
#[must_use]
pub fn digest(parts: &[&[u8]]) -> [u8; 16] {
    hash(parts)
}

/// Returns the address of the event that wakes a poll. No instance has that id.
pub(crate) fn wake_address(poll: u64) -> InstanceId {
    InstanceId(WAKE | (poll % WAKE))
}

/// A command of a gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Delegates the session that sends it. The answer is that of [`Action::Renew`].
    Delegate(Terms),
    /// Acts in a delegated session.
    Act(Key, Action),
}

/// The terms of a delegated session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// See [`Key::secret`].
    pub secret: Hash,
    /// See [`Key::caller`].
    pub caller: Hash,
    /// Time without a request after which the session ends.
    pub ttl_ms: u64,
    /// Whose limits it counts for.
    pub origin: Origin,
    /// Maximum number of sessions of the origin's gateway.
    pub gateway_sessions: u64,
    /// Maximum number of sessions of the origin.
    pub caller_sessions: u64,
}

/// The gateway that has opened a session, and its caller there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Origin {
    /// A random number of the gateway.
    pub gateway: u64,
    /// A number that the gateway derives from the caller's credentials.
    pub caller: u64,
}

/// The proof that a request comes from the caller of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// The session.
    pub session: SessionId,
    /// Digest of the secret that the caller has.
    pub secret: Hash,
    /// Digest of that secret and the caller's credentials. For a client with a name, only that name counts.
    pub caller: Hash,
}

/// What a caller does in its session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Promises the session and its grants.
    Renew,
    /// Ends the session, and gives everything back.
    Close,
    /// Promises the grant with a name, and requests it if the session neither has it nor waits for it.
    Ask(Box<Ask>, Poll),
    /// Continues the poll of a request with these [terms](Ask::terms). It never makes a request, because the caller
    /// may have released the grant meanwhile.
    Resume(Name, Hash, Poll),
    /// Ends the poll with this number, whose caller has gone. Gives back a grant that only this poll was promised.
    Abandon(Name, u64),
    /// Ends a request that waits.
    Withdraw(Name),
    /// Ends a grant.
    End {
        /// Kind and path of the grant.
        name: Name,
        /// Its number.
        number: u64,
        /// The gateway's code for this kind of end. A repetition must have the same one.
        how: u8,
        /// The command that ends the grant, in place of [`Ask::release`].
        call: Option<Call>,
    },
    /// Applies a command that prolongs the grant with this number, and promises the grant.
    Extend(Name, u64, Call),
}

/// What makes two requests of a session the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Name {
    /// The gateway's code for the kind of grant.
    pub kind: u8,
    /// The path of the resource.
    pub path: String,
    /// The idempotency key of a *take*. A session can have many takes at one path, and uses each key once.
    pub key: Option<String>,
}

/// A request for a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    /// Its name.
    pub name: Name,
    /// Digest of the parameters that a repetition must not change.
    pub terms: Hash,
    /// The kind of the resource, which is created with its default configuration.
    pub resource_kind: String,
    /// The command that requests the grant.
    pub request: Call,
    /// The command that a repetition applies to the grant.
    pub repeat: Option<Call>,
    /// The command that ends the request, or a grant that the caller has not seen.
    pub cancel: Call,
    /// The command that gives the grant back.
    pub release: Call,
    /// Whether `release` precedes the clean-up after a session that its caller closes.
    pub is_released_at_close: bool,
    /// Maximum number of grants that the session holds or waits for.
    pub max_holdings: u64,
}

/// One wait of a gateway for a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Poll {
    /// Unique among the polls of the gateway's session.
    pub number: u64,
    /// Time within which the gateway resumes the poll. With zero, the poll ends.
    pub wait_ms: u64,
}

/// An encoded command of one of Atomix's own kinds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    pub(crate) number: u16,
    pub(crate) body: Bytes,
}

impl Call {
    /// Encodes a command.
    #[must_use]
    pub fn of<O: Operation>(command: &O) -> Self {
        Call { number: O::NUMBER, body: codec::to_bytes(command) }
    }
}

/// The answer to a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The action is done, or was done before.
    Done,
    /// The session and its grants are promised.
    Renewed(Renewal),
    /// One grant is promised. The bytes are the reply to [`Ask::repeat`], if that was applied.
    Granted(Box<Promise>, Option<Bytes>),
    /// The request waits. An event wakes the poll.
    Waiting,
    /// There was no grant in time.
    Busy,
    /// The resource has ended the wait. A further request gets the reason.
    Dismissed,
    /// The resource was deleted during the wait.
    Deleted,
    /// The resource could not be opened.
    NotOpened(OpenReply),
    /// The resource has not done the command, and has sent this reply.
    Refused(Bytes),
    /// The session has ended, or never had this secret.
    Ended,
    /// The session belongs to another client.
    Foreign,
    /// The session has asked for the grant with other terms.
    OtherTerms,
    /// The take with this key has ended.
    KeyUsed,
    /// A limit is reached.
    Full(Shortage),
    /// The session still holds the grant, under this number.
    StillHeld(u64),
    /// The session never had a grant with this number there.
    NoSuchGrant,
    /// The session has lost the grant.
    Lost,
    /// The take has ended too long ago to tell how.
    Forgotten,
    /// The take has ended with this other code.
    EndedOtherwise(u8),
}

/// The limit that a command has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shortage {
    /// [`Terms::gateway_sessions`].
    GatewaySessions,
    /// [`Terms::caller_sessions`].
    CallerSessions,
    /// [`Ask::max_holdings`].
    Holdings,
    /// A renewal with a further grant would not fit into a reply.
    Bytes,
}

/// What a session holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// Cluster time from this entry for which the session stays.
    pub valid_ms: u64,
    /// The grants that are promised, by their numbers.
    pub grants: Vec<Promise>,
    /// The grants that were lost lately, by their numbers.
    pub lost: Vec<Loss>,
}

/// A grant that is promised.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// Its number in the session.
    pub number: u64,
    /// Its name.
    pub name: Name,
    /// Cluster time from this entry for which no other request gets it.
    pub valid_ms: u64,
    /// The resource.
    pub resource: ResourceId,
    /// See [`Held::token`](crate::delegation::Held::token).
    pub token: Option<Index>,
    /// See [`Held::details`](crate::delegation::Held::details).
    pub details: Bytes,
    /// See [`Held::data`](crate::delegation::Held::data).
    pub data: Bytes,
}

/// A grant that is promised no more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// Its number in the session.
    pub number: u64,
    /// Its name.
    pub name: Name,
    /// Whether an operator has revoked it. Otherwise its resource has withdrawn it.
    pub is_revoked: bool,
}

impl Command {
    /// Returns the path of the resource that the command concerns.
    pub(crate) fn path(&self) -> Option<&str> {
        let Command::Act(_, action) = self else { return None };
        match action {
            Action::Ask(ask, _) => Some(&ask.name.path),
            Action::Resume(name, ..)
            | Action::Abandon(name, _)
            | Action::Withdraw(name)
            | Action::End { name, .. }
            | Action::Extend(name, ..) => Some(&name.path),
            Action::Renew | Action::Close => None,
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        codec::tagged(DELEGATION, self, &[])
    }

    /// Refuses a request that would make the session keep more than a few bytes. No quota counts those.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let command = codec::from_bytes(bytes.strip_prefix(&[DELEGATION])?).ok()?;
        let Command::Act(_, Action::Ask(ask, _)) = &command else { return Some(command) };
        let Ask { name, cancel, release, .. } = &**ask;
        let kept = [name.key.as_ref().map_or(0, String::len), cancel.body.len(), release.body.len()];
        (is_valid_path(&name.path) && kept.iter().all(|bytes| *bytes <= KEPT_BYTES)).then_some(command)
    }

    /// Returns whether the command only keeps or ends what the session has. No rate limit may delay it.
    pub(crate) fn keeps_or_frees(&self) -> bool {
        !matches!(self, Command::Delegate(_) | Command::Act(_, Action::Ask(..)))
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
        let actions: [(_, &[&[u8]]); 8] = [
            (Action::Renew, &[&[0]]),
            (Action::Close, &[&[1]]),
            (Action::Ask(ask().into(), POLL), &[&[2], NAME, &[0; 16], &asked]),
            (Action::Resume(name(), [0; 16], POLL), &[&[3], NAME, &[0; 16], &[4, 6]]),
            (Action::Abandon(name(), 4), &[&[4], NAME, &[4]]),
            (Action::Withdraw(name()), &[&[5], NAME]),
            (Action::End { name: name(), number: 8, how: 2, call: None }, &[&[6], NAME, &[8, 2, 0]]),
            (Action::Extend(name(), 8, call(1)), &[&[7], NAME, &[8, 1, 1, 9]]),
        ];
        for (action, parts) in actions {
            let command = Command::Act(KEY, action);
            assert_eq!(command.encode(), [&[63, 1, 7][..], &secret, &caller, &parts.concat()].concat());
            assert_eq!(Command::decode(&command.encode()), Some(command));
        }
        assert_eq!(wake_address(3), InstanceId(0x2000_0000_0000_0003));
    }

    #[test]
    fn golden_bytes_of_answers() {
        let (details, data) = (Bytes::from_static(b"d"), Bytes::new());
        let (resource, token) = (ResourceId(3), Some(Index(4)));
        let promise = Promise { number: 1, name: name(), valid_ms: 2, resource, token, details, data };
        let lost = vec![Loss { number: 6, name: name(), is_revoked: true }];
        let renewed = Answer::Renewed(Renewal { valid_ms: 9, grants: Vec::new(), lost });
        assert_eq!(renewed.encode(), [&[63, 1, 9, 0, 1, 6], NAME, &[1]].concat());
        let granted = [&[63, 2, 1], NAME, &[2, 3, 1, 4, 1, b'd', 0, 0]].concat();
        assert_eq!(Answer::Granted(promise.into(), None).encode(), granted);
        let short: [(_, &[u8]); 17] = [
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
