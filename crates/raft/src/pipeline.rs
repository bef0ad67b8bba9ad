//! Tracks the `AppendEntries` messages that one follower hasn't acknowledged yet (§10.2.2).

use alloc::collections::VecDeque;

use atomix_protocol::Index;

use crate::Config;

/// The `AppendEntries` messages in flight, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    sent: VecDeque<SentAppend>,
    /// The total size of the entries in `sent`.
    bytes: u64,
}

/// One `AppendEntries` in flight.
#[derive(Clone, Copy, Debug)]
struct SentAppend {
    prev: Index,
    last: Index,
    bytes: u64,
}

impl Pipeline {
    pub(crate) fn len(&self) -> usize {
        self.sent.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// Whether the limit on messages or on bytes is reached.
    pub(crate) fn is_full(&self, config: &Config) -> bool {
        self.sent.len() >= config.appends_in_flight || self.bytes >= config.append_bytes_in_flight
    }

    /// Records a message that carries the entries after `prev`, up to and including `last`.
    pub(crate) fn push(&mut self, prev: Index, last: Index, bytes: u64) {
        self.sent.push_back(SentAppend { prev, last, bytes });
        self.bytes += bytes;
    }

    /// Removes the messages whose entries are all at or before `through`.
    pub(crate) fn acknowledge(&mut self, through: Index) {
        while let Some(sent) = self.sent.pop_front_if(|sent| sent.last <= through) {
            self.bytes -= sent.bytes;
        }
    }

    /// Whether a message in flight has this `prev`.
    pub(crate) fn follows(&self, prev: Index) -> bool {
        self.sent.iter().any(|sent| sent.prev == prev)
    }

    /// Returns the index of the first entry in the oldest message.
    pub(crate) fn oldest(&self) -> Option<Index> {
        self.sent.front().map(|sent| sent.prev.next())
    }
}
