//! Describes which keys an operation reads or writes, so that a client can predict conflicts.
//!
//! A resource type without keys is treated as having a single key. The client knows nothing about the keys of
//! a custom resource type, so it suspects such a resource's commands only after a conflict has occurred.

use bytes::Bytes;

/// One encoded key of a resource, or a range of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keys {
    /// A single key.
    One(Bytes),
    /// The keys from the first bound (inclusive) to the second (exclusive). The range has no upper bound if
    /// the second is `None`.
    Range(Bytes, Option<Bytes>),
}

impl Keys {
    /// The range that contains every key.
    pub const ALL: Keys = Keys::Range(Bytes::new(), None);
    /// The key to use for a resource type that has only one key. It stands for the whole state.
    pub const ONLY: Keys = Keys::One(Bytes::new());

    pub(crate) fn overlap(&self, other: &Keys) -> bool {
        let is_below = |key: &Bytes, end: &Option<Bytes>| end.as_ref().is_none_or(|end| key < end);
        match (self, other) {
            (Keys::One(one), Keys::One(other)) => one == other,
            (Keys::One(key), Keys::Range(from, to)) | (Keys::Range(from, to), Keys::One(key)) => {
                from <= key && is_below(key, to)
            }
            (Keys::Range(from, to), Keys::Range(other_from, other_to)) => {
                let first = from.max(other_from);
                is_below(first, to) && is_below(first, other_to)
            }
        }
    }
}

/// Describes the keys that a query's response depends on.
#[derive(Clone, Debug)]
pub struct KeysRead {
    /// The keys that the query reads.
    pub keys: Keys,
    /// Whether every write to one of the keys changes the response. If this is `false`, the response changes
    /// only when a key is added or removed.
    pub sees_entries: bool,
    /// Whether the key was present. This is `None` unless the query reads a single key and its response is
    /// known.
    pub is_present: Option<bool>,
    /// The operation number of a query that checks whether a given key is present. Both the key and the
    /// response are encoded with postcard.
    pub presence_query: Option<u16>,
    /// The value that the query read. This field applies only to resource types that describe their commands
    /// with [`KeysWritten::Stores`].
    pub value: Option<Bytes>,
}

impl KeysRead {
    /// Describes a query that reads entries along with their versions, so that every write changes its
    /// response.
    #[must_use]
    pub fn entries(keys: Keys) -> Self {
        KeysRead { keys, sees_entries: true, is_present: None, presence_query: None, value: None }
    }

    /// Describes a query whose response depends only on which keys are present.
    #[must_use]
    pub fn presence(keys: Keys) -> Self {
        KeysRead { sees_entries: false, ..Self::entries(keys) }
    }

    /// Sets `is_present` from the query's response, if the query reads a single key. The response must be an
    /// `Option` or a `bool`, encoded with postcard.
    #[must_use]
    pub fn with_reply(self, reply: Option<&[u8]>) -> Self {
        let reply = reply.filter(|_| matches!(self.keys, Keys::One(_)));
        KeysRead { is_present: reply.map(|reply| reply.first() == Some(&1)), ..self }
    }
}

/// Describes the keys that a command changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeysWritten {
    /// The command changes nothing that a query can observe.
    Nothing,
    /// The command stores this value, which has no version.
    Stores(Bytes),
    /// The resource type doesn't report what the command changes.
    Unknown,
    /// The command sets these keys if they meet the precondition.
    Sets(Keys, Precondition),
    /// The command removes these keys if they meet the precondition.
    Removes(Keys, Precondition),
}

/// The condition that a key must meet for a command to write it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precondition {
    /// The command writes the key whether or not it is present.
    Always,
    /// The key must be absent.
    Absent,
    /// The key must be present.
    Present,
    /// The key must have a specific entry, and the client can't check whether it does.
    Matching,
}

/// Whether a write changes the result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Influence {
    None,
    /// Whether the write changes the result depends on whether the key exists beforehand. If that matches
    /// `is_present`, the result is unchanged.
    Unless {
        key: Bytes,
        is_present: bool,
    },
    /// The client can't predict the outcome. It doesn't reject such a write, because the application may rely
    /// on the write being harmless.
    Unknown,
    Possible,
    Certain,
}

impl KeysWritten {
    /// Describes a command that sets one key, or that removes the key if `has_value` is `false`.
    #[must_use]
    pub fn of_key(key: Bytes, has_value: bool, condition: Precondition) -> Self {
        match has_value {
            true => KeysWritten::Sets(Keys::One(key), condition),
            false => KeysWritten::Removes(Keys::One(key), condition),
        }
    }

    /// Returns the size of the keys or the value that this description holds, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            KeysWritten::Nothing | KeysWritten::Unknown => 0,
            KeysWritten::Stores(value) => value.len(),
            KeysWritten::Sets(keys, _) | KeysWritten::Removes(keys, _) => match keys {
                Keys::One(key) => key.len(),
                Keys::Range(from, to) => from.len() + to.as_ref().map_or(0, Bytes::len),
            },
        }
    }

    /// Predicts whether this write changes the result of a read of the same resource. If `read` is `None`,
    /// the query may depend on any part of the state.
    pub(crate) fn influence_on(&self, read: Option<&KeysRead>) -> Influence {
        let (keys, condition, is_removal, read) = match (self, read) {
            (KeysWritten::Nothing, _) => return Influence::None,
            (KeysWritten::Unknown, _) | (_, None) => return Influence::Unknown,
            (KeysWritten::Stores(value), Some(read)) => {
                return if read.value.as_ref() == Some(value) {
                    Influence::None
                } else {
                    Influence::Possible
                };
            }
            (KeysWritten::Sets(keys, condition), Some(read)) => (keys, *condition, false, read),
            (KeysWritten::Removes(keys, condition), Some(read)) => (keys, *condition, true, read),
        };
        if !keys.overlap(&read.keys) {
            return Influence::None;
        }
        let changes = |was_present: bool| {
            let may_write = match condition {
                Precondition::Always => true,
                Precondition::Absent => !was_present,
                Precondition::Present | Precondition::Matching => was_present,
            };
            let comes_or_goes = was_present == is_removal;
            may_write && (comes_or_goes || was_present && read.sees_entries)
        };
        let if_present = changes(read.is_present.unwrap_or(true));
        let if_absent = changes(read.is_present.unwrap_or(false));
        match (if_present, if_absent, keys) {
            (false, false, _) => Influence::None,
            (true, true, _) if condition == Precondition::Matching => Influence::Possible,
            (true, true, _) => Influence::Certain,
            (_, _, Keys::One(key)) => Influence::Unless { key: key.clone(), is_present: if_absent },
            (_, _, Keys::Range(..)) => Influence::Possible,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Precondition::{Absent, Always, Matching, Present};
    use super::*;

    fn key(key: &'static str) -> Bytes {
        key.into()
    }

    #[test]
    fn a_write_changes_only_the_reads_that_can_see_it() {
        let put = |condition| KeysWritten::of_key(key("k"), true, condition);
        let remove = KeysWritten::of_key(key("k"), false, Always);
        let clear = KeysWritten::Removes(Keys::ALL, Always);
        let get = |name, found| KeysRead::entries(Keys::One(key(name))).with_reply(Some(&[found]));
        let contains = |found| KeysRead::presence(Keys::One(key("k"))).with_reply(Some(&[found]));
        let range = |from, to| KeysRead::entries(Keys::Range(key(from), Some(key(to))));
        let unless = |is_present| Influence::Unless { key: key("k"), is_present };
        let number = KeysRead { value: Some(key("1")), ..KeysRead::entries(Keys::ONLY) };
        let cases = [
            (put(Always), get("k", 0), Influence::Certain),
            (put(Always), get("k", 1), Influence::Certain),
            (put(Always), get("l", 1), Influence::None),
            (put(Absent), get("k", 1), Influence::None),
            (put(Present), get("k", 0), Influence::None),
            (put(Matching), get("k", 1), Influence::Possible),
            (put(Always), contains(1), Influence::None),
            (put(Always), contains(0), Influence::Certain),
            (put(Always), KeysRead::presence(Keys::ALL), unless(true)),
            (put(Always), range("k", "l"), Influence::Certain),
            (put(Always), range("a", "k"), Influence::None),
            (remove.clone(), get("k", 0), Influence::None),
            (remove.clone(), contains(1), Influence::Certain),
            (remove, range("a", "z"), unless(false)),
            (KeysWritten::Stores(key("1")), number.clone(), Influence::None),
            (KeysWritten::Stores(key("2")), number, Influence::Possible),
            (KeysWritten::Unknown, get("k", 0), Influence::Unknown),
            (clear.clone(), get("k", 0), Influence::None),
            (clear.clone(), get("k", 1), Influence::Certain),
            (clear, range("a", "z"), Influence::Possible),
            (KeysWritten::Removes(Keys::Range(key("z"), None), Always), range("a", "z"), Influence::None),
        ];
        for (write, read, influence) in cases {
            assert_eq!(write.influence_on(Some(&read)), influence, "{write:?} on {read:?}");
        }
    }
}
