//! Lets the simulated users work with either the current map and lock types or the legacy ones from version
//! 0.1.0.
//!
//! The users and their checks are written in terms of the legacy types. This module translates their
//! requests, responses and events when a run uses the current types.

use atomix_collections::legacy::map::{MapState, op as legacy};
use atomix_collections::map::When;
use atomix_collections::tables::{Span, Table, op};
use atomix_coordination::legacy::lock::LockState;
use atomix_coordination::legacy::lock::op::{Acquire, Acquired, Cancel, Inspect, LockEvent, Release};
use atomix_coordination::lock::Lock;
use atomix_protocol::{Index, Sequence, codec};
use atomix_resource::Resource;
use atomix_resource::encoding::{encode_key, encode_value};
use atomix_resource::fencing::{Fenced, FencingToken};
use atomix_resource::grant::{GrantEvent, Refusal, Verdict};
use bytes::Bytes;

use crate::sim::workload::operation::{Call, LockCommand, read_reply, read_reply_as};

/// Operations of today's lock, whose types are private to its crate.
const ACQUIRE: u16 = 1;
const LEAVE: u16 = 2;
const INSPECT: u16 = 3;

/// Which kinds a run uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kinds {
    Legacy,
    Current,
}

/// A change of one key. `None` removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MapWrite {
    pub(crate) key: Bytes,
    pub(crate) value: Option<Bytes>,
    pub(crate) when: When,
}

impl Kinds {
    /// Returns the family of a kind of lock.
    pub(crate) fn of_lock(kind: &str) -> Option<Kinds> {
        [Kinds::Legacy, Kinds::Current].into_iter().find(|kinds| kinds.lock() == kind)
    }

    fn pick<T>(self, legacy: T, current: T) -> T {
        if self == Kinds::Legacy { legacy } else { current }
    }

    pub(crate) fn map(self) -> &'static str {
        self.pick(MapState::KIND, <Table>::KIND)
    }

    pub(crate) fn lock(self) -> &'static str {
        self.pick(LockState::KIND, Lock::KIND)
    }

    /// Encodes a key as the real handle of the map does.
    pub(crate) fn key(self, key: u64) -> Bytes {
        match self {
            Kinds::Legacy => Bytes::copy_from_slice(&key.to_be_bytes()),
            Kinds::Current => encode_key(&key).expect("a number is a key"),
        }
    }

    /// Does the same with a value.
    pub(crate) fn value(self, value: Bytes) -> Bytes {
        match self {
            Kinds::Legacy => value,
            Kinds::Current => encode_value(&value).expect("bytes are a value"),
        }
    }

    pub(crate) fn write(self, MapWrite { key, value, when }: MapWrite) -> Call {
        match (self, value, when) {
            (Kinds::Current, value, when) => Call::new(&op::Write { key, value, when, keep_ms: None }),
            (_, Some(value), When::Always) => Call::new(&legacy::Put { key, value }),
            (_, Some(value), When::Absent) => Call::new(&legacy::PutIfAbsent { key, value }),
            (_, Some(value), When::Present) => Call::new(&legacy::Replace { key, value }),
            (_, Some(value), When::Version(version)) => Call::new(&legacy::ReplaceIf { key, version, value }),
            (_, None, When::Version(version)) => Call::new(&legacy::RemoveIf { key, version }),
            (_, None, _) => Call::new(&legacy::Remove { key }),
        }
    }

    pub(crate) fn put(self, key: Bytes, value: Bytes) -> Call {
        self.write(MapWrite { key, value: Some(value), when: When::Always })
    }

    pub(crate) fn fenced_put(self, token: FencingToken, key: Bytes, value: Bytes) -> Call {
        match self {
            Kinds::Legacy => Call::new(&Fenced { token, operation: legacy::Put { key, value } }),
            Kinds::Current => {
                let operation = op::Write { key, value: Some(value), when: When::Always, keep_ms: None };
                Call::new(&Fenced { token, operation })
            }
        }
    }

    pub(crate) fn clear(self) -> Call {
        self.pick(Call::new(&legacy::Clear), Call::new(&op::Clear {}))
    }

    /// Returns the watch of one key, or of all. Replies and events have the same form in both kinds.
    pub(crate) fn watch(self, key: Option<Bytes>) -> Call {
        match self {
            Kinds::Legacy => {
                Call::new(&legacy::Watch { scope: key.map_or(legacy::Scope::All, legacy::Scope::Key) })
            }
            Kinds::Current => Call::new(&op::Watch { scope: key.map_or(op::Scope::All, op::Scope::Key) }),
        }
    }

    pub(crate) fn unwatch(self, watch: Sequence) -> Call {
        self.pick(Call::new(&legacy::Unwatch { watch }), Call::new(&op::Unwatch { watch }))
    }

    pub(crate) fn get(self, key: Bytes) -> Call {
        self.pick(Call::new(&legacy::Get { key: key.clone() }), Call::new(&op::Get { key }))
    }

    pub(crate) fn contains(self, key: Bytes) -> Call {
        self.pick(Call::new(&legacy::ContainsKey { key: key.clone() }), Call::new(&op::Contains { key }))
    }

    pub(crate) fn size(self) -> Call {
        self.pick(Call::new(&legacy::Len), Call::new(&op::Len {}))
    }

    /// Returns the query for all entries. Its reply has the same form in both kinds.
    pub(crate) fn entries(self) -> Call {
        let all = op::Range { span: Span::default(), is_backwards: false, limit: u64::MAX };
        self.pick(Call::new(&legacy::Entries { after: None }), Call::new(&all))
    }

    /// Returns the query for the holder of a lock. Its reply has the same form in both kinds.
    pub(crate) fn inspect(self) -> Call {
        self.pick(Call::new(&Inspect), Call::numbered(INSPECT, &()))
    }

    pub(crate) fn lock_call(self, command: LockCommand) -> Call {
        match (self, command) {
            (Kinds::Legacy, LockCommand::Acquire(wait)) => Call::new(&Acquire { wait }),
            (Kinds::Legacy, LockCommand::Release(_, token)) => Call::new(&Release { token }),
            (Kinds::Legacy, LockCommand::Cancel(contender)) => Call::new(&Cancel { contender }),
            (Kinds::Current, LockCommand::Acquire(wait)) => Call::numbered(ACQUIRE, &wait),
            (Kinds::Current, LockCommand::Release(request, _) | LockCommand::Cancel(request)) => {
                Call::numbered(LEAVE, &request)
            }
        }
    }

    /// Decodes the reply to a request for a lock, which was applied at `index`.
    pub(crate) fn read_acquired(self, index: Index, reply: &Bytes) -> Option<Acquired> {
        if self == Kinds::Legacy {
            return read_reply::<Acquire>(reply);
        }
        Some(match read_reply_as::<Verdict<()>>(reply)? {
            Verdict::Granted(()) => Acquired::Granted { token: index },
            Verdict::Waiting => Acquired::Waiting,
            Verdict::Refused(Refusal::Deleted) => Acquired::Deleting,
            Verdict::Refused(_) => Acquired::Held,
        })
    }

    /// Decodes an event of a lock, which was published at `index`.
    pub(crate) fn read_lock_event(self, index: Index, body: &Bytes) -> Option<LockEvent> {
        if self == Kinds::Legacy {
            return codec::from_bytes(body).ok();
        }
        match codec::from_bytes::<GrantEvent<()>>(body).ok()? {
            GrantEvent::Decided { request: contender, verdict } => match verdict {
                Verdict::Granted(()) => Some(LockEvent::Granted { contender, token: index }),
                Verdict::Waiting => None,
                Verdict::Refused(Refusal::Deleted) => Some(LockEvent::Deleted { contender }),
                Verdict::Refused(_) => Some(LockEvent::TimedOut { contender }),
            },
            GrantEvent::Revoked { through } => Some(LockEvent::Revoked { token: through }),
        }
    }
}
