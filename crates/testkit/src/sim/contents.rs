//! Each entry and snapshot that is read from a disk is equal to what was written.

use std::collections::{BTreeMap, BTreeSet};

use atomix_engine::Input;
use atomix_protocol::EntryId;
use bytes::Bytes;

use super::check::Check;
use super::checker::Checker;
use super::network::Node;
use super::storage::{Content, Found, Running};

/// Number of remembered snapshots.
const REMEMBERED: usize = 48;

/// Snapshots that servers have taken. Servers of different versions may encode one state differently.
#[derive(Clone, Debug, Default)]
pub(super) struct Contents(BTreeMap<EntryId, BTreeSet<Bytes>>);

impl Contents {
    fn add(&mut self, last: EntryId, bytes: Bytes) {
        self.0.entry(last).or_default().insert(bytes);
        if self.0.len() > REMEMBERED {
            self.0.pop_first();
        }
    }

    /// Whether a snapshot contains these bytes at `offset`. Any content is accepted for a forgotten snapshot.
    fn has(&self, last: EntryId, offset: usize, bytes: &[u8], whole: bool) -> bool {
        let forgotten = || self.0.first_key_value().is_some_and(|(first, _)| last < *first);
        let fits = |rest: &[u8]| if whole { rest == bytes } else { rest.starts_with(bytes) };
        let is_part = |known: &Bytes| known.get(offset..).is_some_and(fits);
        self.0.get(&last).map_or_else(forgotten, |known| known.iter().any(is_part))
    }
}

impl Checker {
    /// A storage thread has completed a task.
    pub(super) fn task_done(&mut self, server: Node, running: &Running) -> Check {
        match &running.content {
            Some(Content::Written(last, bytes)) => self.contents.add(*last, bytes.clone()),
            Some(Content::Read(last, bytes)) => self.check_bytes(*last, 0, bytes, true)?,
            None => {}
        }
        for report in &running.reports {
            match report {
                Input::Written(token) => self.written(server, *token)?,
                Input::NotWritten(token, _) => self.shadows[self.directories[server]].refused(*token),
                Input::Published(last) => self.published(server, *last)?,
                // Data that was read for another server.
                Input::Fetched { entries: Some(entries), .. } => {
                    entries.iter().try_for_each(|entry| self.check_entry("read", entry))?
                }
                Input::ChunkRead { last, offset, data: Some(data), .. } => {
                    self.check_bytes(*last, *offset, data, false)?
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_bytes(&self, last: EntryId, offset: u64, bytes: &[u8], whole: bool) -> Check {
        let was_written = self.contents.has(last, offset as usize, bytes, whole);
        check!("I16", was_written, "reads what no server wrote at {offset} of the snapshot of {last}")
    }

    /// Checks what a server has found at its start.
    pub(super) fn check_found(&mut self, server: Node, found: &Found) -> Check {
        if let (Some(meta), Some(bytes)) = (&found.recovered.snapshot, &found.snapshot) {
            self.check_bytes(meta.last, 0, bytes, true)?;
        }
        self.recovered(server, &found.recovered, &found.entries)
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::{Index, Term};

    use super::*;

    #[test]
    fn only_what_was_taken_is_read() {
        let id = |index| EntryId::new(Term(1), Index(index));
        let mut contents = Contents::default();
        contents.add(id(5), Bytes::from_static(b"state"));
        contents.add(id(5), Bytes::from_static(b"older"));
        for (offset, bytes, whole, expected) in [
            (0, &b"state"[..], true, true),
            (0, b"older", true, true),
            (0, b"stat", true, false),
            (2, b"at", false, true),
            (2, b"aT", false, false),
            (4, b"ee", false, false),
            (9, b"", false, false),
        ] {
            assert_eq!(contents.has(id(5), offset, bytes, whole), expected, "{bytes:?} at {offset}");
        }
        assert!(!contents.has(id(6), 0, b"state", true), "another one");
        assert!(contents.has(id(4), 0, b"state", true), "too old to be remembered");
    }
}
