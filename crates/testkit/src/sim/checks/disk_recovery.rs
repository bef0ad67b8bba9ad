//! Checks that a server reads from its disk what was written, and checks its behaviour after a loss of data.
//!
//! A server that has lost acknowledged data must notice, and must not vote until it has the data again. Its
//! lost copies still count for committed entries. A committed entry was on a quorum, and each new leader has
//! the votes of a quorum. Both have a server in common. That server has its copy, or has recovered it before
//! it voted again, or gives no vote.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use atomix_engine::Input;
use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{Entry, EntryId, HardState, Index};
use atomix_raft::Role;
use atomix_storage::Recovered;
use bytes::Bytes;

use crate::sim::checks::checkers::Checker;
use crate::sim::checks::{Check, Subject, hold};
use crate::sim::devices::network::Node;
use crate::sim::history::logs::{LogImage, Shadow, Write, chain};
use crate::sim::nodes::storage_threads::{Content, Found, Running};
use crate::sim::run::coverage::Situation;

/// The result of a recovery.
struct Start<'a> {
    found: &'a Recovered,
    base: EntryId,
    log: LogImage,
}

impl Checker {
    /// Whether a server has all data that it has acknowledged, as far as known, and may vote.
    pub(crate) fn is_sound(&self, server: usize) -> bool {
        let shadow = self.shadow(server);
        !shadow.harmed && shadow.repair_until.is_none()
    }

    /// Whether no data on a server's disk was ever acknowledged.
    pub(crate) fn owes_nothing(&self, server: usize) -> bool {
        let shadow = self.shadow(server);
        let log = shadow.durable.last().max(shadow.snapshot);
        log == EntryId::ZERO && shadow.durable_hard_state == HardState::default()
    }

    /// Whether a server is repairing its log because it has lost data.
    pub(crate) fn is_repairing(&self, server: usize) -> bool {
        self.shadow(server).repair_until.is_some()
    }

    /// Data on a server's disk is damaged.
    pub(crate) fn harmed(&mut self, server: usize) {
        self.shadows[self.directories[server]].harmed = true;
    }

    /// A server finds all acknowledged data, and nothing that was never written. After damage, data may be
    /// missing if the server notices.
    pub(crate) fn recovered(&mut self, server: usize, found: &Recovered, entries: &[Entry]) -> Check {
        let base = found.snapshot.as_ref().map_or(EntryId::ZERO, |meta| meta.last);
        if base != EntryId::ZERO {
            self.check_snapshot(base)?;
        }
        let mut log = LogImage::behind(base, self.ledger.chain_at(base.index).unwrap_or(0));
        for entry in entries {
            self.check_entry("found", entry)?;
            let last = log.last();
            check!("I15", entry.id.index == last.index.next(), "found {} behind {last}", entry.id)?;
            log.push(entry.id.term, chain(log.last_chain(), entry));
        }
        let start = Start { found, base, log };
        let shadow = self.shadow(server);
        start.check_settings(shadow)?;
        let missing = start.missing(shadow);
        start.check_log(shadow, missing)?;
        start.check_repair_until(shadow, missing)?;
        if shadow.repair_until.is_some() && found.abstention.is_none() {
            self.check_has_everything(server, &start.log, base)?;
        }
        let shadow = &mut self.shadows[self.directories[server]];
        self.situations.extend(start.met(shadow));
        start.begin_anew(shadow, missing);
        Ok(())
    }

    /// An entry that is read from a disk or sent to another server has its original content.
    pub(crate) fn check_entry(&self, how: &str, entry: &Entry) -> Check {
        let id = entry.id;
        let known = self.known.find(id).map(|(_, known)| known);
        check!("I15", known.is_some(), "{id} was {how}, and never written")?;
        check!("I16", known == Some(entry), "{id} was {how} with another content")
    }

    /// Before a server votes again, it has all committed data that it had acknowledged.
    pub(crate) fn check_repair_ends(&self, server: usize) -> Check {
        let shadow = self.shadow(server);
        self.check_has_everything(server, &shadow.durable, shadow.snapshot)
    }

    fn check_has_everything(&self, server: usize, log: &LogImage, snapshot: EntryId) -> Check {
        for (lost_snapshot, lost) in &self.shadow(server).lost {
            let committed = |index: Index| self.ledger.chain_at(index);
            let mut last = lost.last().index.min(self.ledger.last());
            while last > lost.base.index && lost.at(last).map(|(_, chain)| chain) != committed(last) {
                last = Index(last.0 - 1);
            }
            let last = last.max(lost_snapshot.index);
            let held = snapshot.index >= last
                || log.base.index >= last
                || log.at(last).is_some_and(|(_, chain)| Some(chain) == committed(last));
            let has = log.last();
            check!("I22", held, "votes again with {has} behind {snapshot}, but acknowledged {last}")?;
        }
        Ok(())
    }

    /// A repairing server stays a follower.
    pub(crate) fn check_stands_back(&self, server: usize, role: Option<Role>) -> Check {
        let until = self.shadow(server).repair_until;
        let follows = role.is_none_or(|role| role == Role::Follower);
        check!("I22", until.is_none() || follows, "must not vote until {until:?}, and is {role:?}")
    }

    /// A repairing server requests no votes and gives none. Sent entries have their original content.
    pub(crate) fn check_said(&self, server: usize, message: &PeerMessage) -> Check {
        let takes_part = match message {
            PeerMessage::PreVote(_) | PeerMessage::RequestVote(_) => true,
            PeerMessage::PreVoteReply(reply) => reply.granted,
            PeerMessage::RequestVoteReply(reply) => reply.granted,
            _ => false,
        };
        let until = self.shadow(server).repair_until;
        check!("I22", !takes_part || until.is_none(), "must not vote until {until:?}, and says {message:?}")?;
        let PeerMessage::AppendEntries(append) = message else { return Ok(()) };
        // A leader sends new entries before it writes them.
        let mut known = append.entries.iter().filter(|entry| self.known.find(entry.id).is_some());
        known.try_for_each(|entry| self.check_entry("sent", entry))
    }

    /// A storage thread has completed a task.
    pub(crate) fn task_done(&mut self, server: Node, running: &Running) -> Check {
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
    pub(crate) fn check_found(&mut self, server: Node, found: &Found) -> Check {
        if let (Some(meta), Some(bytes)) = (&found.recovered.snapshot, &found.snapshot) {
            self.check_bytes(meta.last, 0, bytes, true)?;
        }
        self.recovered(server, &found.recovered, &found.entries)
    }
}

impl Start<'_> {
    /// Checks vote, identity and configuration. Two files have them, so neither a crash nor the damage of one
    /// file loses them.
    fn check_settings(&self, shadow: &Shadow) -> Check {
        if shadow.is_harmed_at_birth() {
            return Ok(());
        }
        let asked = shadow.asked(|write| write.batch.hard_state).collect();
        check_value(&self.found.hard_state, &shadow.durable_hard_state, asked)?;
        let asked = shadow.asked(|write| write.batch.identity).map(Some).collect();
        check_value(&self.found.identity, &shadow.durable_identity, asked)?;
        let asked = shadow.asked(|write| write.batch.configuration.clone()).map(Some).collect();
        check_value(&self.found.configuration, &shadow.durable_configuration, asked)
    }

    fn is_whole(&self, shadow: &Shadow) -> bool {
        self.is_prefix_of_write(shadow) && self.base >= shadow.snapshot
    }

    /// Checks the log. It has only written entries, and all acknowledged ones unless data was damaged. A
    /// repairing server may find lost data again: an old snapshot leads to it, or a power cut undoes a
    /// misplaced write.
    fn check_log(&self, shadow: &Shadow, missing: Option<Index>) -> Check {
        let log = &self.log;
        let written = log.last() == self.base || shadow.ends.contains(&log.last_chain());
        let is_end = |(_, lost): &(EntryId, LogImage)| {
            lost.at(log.last().index).is_some_and(|(_, chain)| chain == log.last_chain())
        };
        let more = shadow.repair_until.is_some() && (missing.is_none() || shadow.lost.iter().any(is_end));
        hold("I15", self.is_whole(shadow) || (shadow.harmed || more) && written, || {
            let found = format!("a log through {} behind a snapshot of {}", log.last(), self.base);
            let durable = format!("durable was {} behind {}", shadow.durable.last(), shadow.snapshot);
            format!("found {found}, {durable}; harmed {}, written {written}", shadow.harmed)
        })
    }

    /// Whether the log is the durable one, perhaps with a part of the incomplete write.
    fn is_prefix_of_write(&self, shadow: &Shadow) -> bool {
        if self.is_found(&shadow.durable) {
            return true;
        }
        let Some(write) = shadow.in_flight.first() else { return false };
        // The fields of a batch are written in order, so the hard state comes before the log.
        let settled =
            |write: &Write| write.batch.hard_state.is_none_or(|asked| asked == self.found.hard_state);
        settled(write)
            && (0..=write.entries.len()).any(|count| {
                let mut log = shadow.durable.clone();
                write.apply(&mut log, count);
                self.is_found(&log)
            })
    }

    fn is_found(&self, log: &LogImage) -> bool {
        let found = (self.log.last(), self.log.last_chain());
        let goes_on = log.at(self.base.index).is_some_and(|(term, _)| term == self.base.term);
        found == if goes_on { (log.last(), log.last_chain()) } else { (self.base, self.log.last_chain()) }
    }

    /// Returns the last acknowledged index, if that entry is missing.
    fn missing(&self, shadow: &Shadow) -> Option<Index> {
        if self.is_whole(shadow) {
            return None;
        }
        let last = shadow.durable.last().index;
        let chain = shadow.durable.last_chain();
        let holds = |index: Index, chain| {
            self.base.index > index || self.log.at(index).is_some_and(|(_, found)| found == chain)
        };
        let covered = self.base >= shadow.snapshot || self.log.last().index >= shadow.snapshot.index;
        let of_snapshot = (!covered).then_some(shadow.snapshot.index);
        let of_log = (!holds(last, chain)).then_some(last);
        of_snapshot.max(of_log)
    }

    /// Checks that a server repairs its log exactly if it has lost data, and up to the right index.
    fn check_repair_until(&self, shadow: &Shadow, missing: Option<Index>) -> Check {
        let found = self.found.abstention;
        let durable = shadow.repair_until;
        let asked: Vec<_> = shadow.asked(|write| write.batch.abstention).collect();
        let before = if asked.contains(&found) {
            found
        } else if shadow.harmed {
            // The incomplete write may have ended the repair. Later damage can begin another one that ends
            // earlier.
            asked.into_iter().fold(durable, Option::min)
        } else {
            durable
        };
        let least = before.max(missing);
        let last = self.log.last();
        let checked = check!("I15", found >= least, "repairs until {found:?}, not {least:?}");
        checked.context(|| format!("durable was {durable:?}, missing {missing:?}, found {last}"))?;
        // A server may report a torn write as damage, as long as it still votes.
        let has_reason = found.is_none() || shadow.harmed || before.is_some();
        let damage = &self.found.damage;
        check!("L5", has_reason, "repairs until {found:?} for {damage:?}, and nothing was damaged")
    }

    fn met(&self, shadow: &Shadow) -> impl Iterator<Item = Situation> {
        let asked = shadow.in_flight.first().and_then(|write| write.batch.hard_state);
        let voted = asked.is_some_and(|asked| asked.voted_for.is_some() && self.found.hard_state != asked);
        let begins = self.found.abstention.is_some() && shadow.repair_until.is_none();
        let noticed = shadow.harmed && !self.found.damage.is_empty();
        let situations = [
            (Situation::UnsyncedVoteLost, voted),
            (Situation::DamageFound, noticed),
            (Situation::DamageCovered, noticed && self.found.abstention.is_none()),
            (Situation::RepairBegun, begins),
            (Situation::RepairKept, self.found.abstention.is_some() && shadow.repair_until.is_some()),
            (Situation::FellBack, self.base < shadow.snapshot && self.base != EntryId::ZERO),
        ];
        situations.into_iter().filter_map(|(situation, met)| met.then_some(situation))
    }

    /// Records the content of the disk after a start.
    fn begin_anew(self, shadow: &mut Shadow, missing: Option<Index>) {
        let before = std::mem::take(shadow);
        *shadow = Shadow {
            issued: self.log.clone(),
            durable: self.log,
            durable_hard_state: self.found.hard_state,
            durable_identity: self.found.identity,
            durable_configuration: self.found.configuration.clone(),
            snapshot: self.base,
            repair_until: self.found.abstention,
            ends: before.ends,
            ..Shadow::default()
        };
        if shadow.repair_until.is_some() {
            shadow.lost = before.lost;
            shadow.given_snapshot = before.repair_until.is_some() && before.given_snapshot;
            shadow.lost.extend(missing.map(|_| (before.snapshot, before.durable)));
        }
    }
}

/// A found value is the durable one, or that of an incomplete write.
fn check_value<T: Debug + PartialEq>(found: &T, durable: &T, asked: Vec<T>) -> Check {
    let is_known = found == durable || asked.contains(found);
    check!("I15", is_known, "found {found:?}, durable was {durable:?}, asked for {asked:?}")
}

impl Shadow {
    /// Whether the disk was damaged before the first acknowledgement.
    pub(crate) fn is_harmed_at_birth(&self) -> bool {
        self.harmed && !self.acknowledged
    }

    /// The server has recovered all lost data. Returns the situations.
    pub(crate) fn repaired(&mut self) -> [Situation; 2] {
        self.lost.clear();
        let by_snapshot = std::mem::take(&mut self.given_snapshot);
        let way = if by_snapshot { Situation::RepairedBySnapshot } else { Situation::RepairedByEntries };
        [Situation::RepairEnded, way]
    }
}

/// Number of remembered snapshots.
const REMEMBERED: usize = 48;

/// Snapshots that servers have taken. Servers of different versions may encode one state differently.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contents(BTreeMap<EntryId, BTreeSet<Bytes>>);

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

#[cfg(test)]
mod tests {
    use atomix_protocol::{ClusterTime, EntryKind, Term, WriteBatch};
    use bytes::Bytes;

    use super::*;
    use crate::sim::history::logs::Committed;

    fn entry(index: u64) -> Entry {
        let payload = Bytes::copy_from_slice(&index.to_le_bytes());
        Entry {
            id: EntryId::new(Term(1), Index(index)),
            time: ClusterTime(index),
            kind: EntryKind::Session,
            payload,
        }
    }

    fn entries(range: std::ops::RangeInclusive<u64>) -> Vec<Entry> {
        range.map(entry).collect()
    }

    /// A checker with one server. The server has written five entries, and three are committed.
    fn checker() -> Checker {
        let mut checker = Checker::new(1);
        let hard_state = Some(HardState { term: Term(1), voted_for: None });
        let batch = WriteBatch { hard_state, entries: entries(1..=5), ..WriteBatch::default() };
        checker.issued(0, 1, &batch).unwrap();
        checker.written(0, 1).unwrap();
        for entry in entries(1..=3) {
            let chain = checker.known.find(entry.id).unwrap().0;
            checker.ledger.push(Committed { entry, chain, in_term: Term(1) });
        }
        checker
    }

    fn found(repair_until: Option<u64>) -> Recovered {
        let hard_state = HardState { term: Term(1), voted_for: None };
        Recovered { hard_state, abstention: repair_until.map(Index), ..Recovered::default() }
    }

    fn broken(check: Check) -> Option<&'static str> {
        check.err().map(|broken| broken.name)
    }

    #[test]
    fn what_is_lost_must_be_known_and_waited_for() {
        let start = |harmed: bool, repair_until, through| {
            let mut checker = checker();
            checker.shadows[0].harmed = harmed;
            broken(checker.recovered(0, &found(repair_until), &entries(1..=through)))
        };
        assert_eq!(start(false, None, 5), None);
        assert_eq!(start(false, None, 4), Some("I15"), "something is gone");
        assert_eq!(start(false, Some(5), 5), Some("L5"), "nothing is gone");
        assert_eq!(start(true, None, 5), None);
        assert_eq!(start(true, Some(9), 5), None, "more than enough");
        assert_eq!(start(true, None, 4), Some("I15"), "not noticed");
        assert_eq!(start(true, Some(4), 3), Some("I15"), "not far enough");
        assert_eq!(start(true, Some(5), 0), None, "all is gone, and known to be");
    }

    #[test]
    fn what_was_never_written_is_never_found() {
        let mut other = entries(1..=4);
        other[3].payload = Bytes::from_static(b"other");
        let mut checker = checker();
        checker.shadows[0].harmed = true;
        assert_eq!(broken(checker.recovered(0, &found(Some(5)), &other)), Some("I16"));
        assert_eq!(broken(checker.recovered(0, &found(Some(5)), &entries(1..=6))), Some("I15"));
        let later = HardState { term: Term(0), voted_for: None };
        let old = Recovered { hard_state: later, ..found(Some(5)) };
        assert_eq!(broken(checker.recovered(0, &old, &entries(1..=2))), Some("I15"), "an older vote");
    }

    #[test]
    fn while_something_is_lost_it_counts_and_nobody_gets_a_vote() {
        let mut checker = checker();
        checker.harmed(0);
        checker.recovered(0, &found(Some(5)), &entries(1..=1)).unwrap();
        let chain = checker.ledger.chain_at(Index(3)).unwrap();
        assert!(!checker.is_sound(0) && checker.shadows[0].answers_for(Index(3), chain));
        assert!(!checker.shadows[0].holds(Index(3), chain));
        assert_eq!(broken(checker.check_stands_back(0, Some(Role::PreCandidate))), Some("I22"));
        assert_eq!(broken(checker.check_stands_back(0, Some(Role::Follower))), None);
        let clear = WriteBatch { abstention: Some(None), ..WriteBatch::default() };
        assert_eq!(broken(checker.issued(0, 2, &clear)), Some("I22"), "too early");
        let more = WriteBatch { entries: entries(2..=3), ..WriteBatch::default() };
        checker.issued(0, 2, &more).unwrap();
        checker.written(0, 2).unwrap();
        checker.issued(0, 3, &clear).unwrap();
        checker.written(0, 3).unwrap();
        assert!(checker.is_sound(0) && checker.shadows[0].lost.is_empty());
    }

    #[test]
    fn a_repair_outlives_a_start() {
        let mut checker = checker();
        checker.harmed(0);
        checker.recovered(0, &found(Some(5)), &entries(1..=1)).unwrap();
        assert_eq!(broken(checker.recovered(0, &found(None), &entries(1..=1))), Some("I15"));
        checker.recovered(0, &found(Some(5)), &entries(1..=1)).unwrap();
        assert_eq!(checker.shadows[0].lost.len(), 1, "what was lost once counts once");
    }
    #[test]
    fn a_repair_that_was_being_ended_may_be_followed_by_another() {
        let start = |ends: bool, harmed: bool| {
            let mut checker = checker();
            checker.harmed(0);
            checker.recovered(0, &found(Some(u64::MAX)), &entries(1..=1)).unwrap();
            let more = WriteBatch { entries: entries(2..=3), ..WriteBatch::default() };
            checker.issued(0, 2, &more).unwrap();
            checker.written(0, 2).unwrap();
            if ends {
                let clear = WriteBatch { abstention: Some(None), ..WriteBatch::default() };
                checker.issued(0, 3, &clear).unwrap();
            }
            if harmed {
                checker.harmed(0);
            }
            broken(checker.recovered(0, &found(Some(3)), &entries(1..=1)))
        };
        assert_eq!(start(true, true), None);
        assert_eq!(start(false, true), Some("I15"), "the first damage allows no earlier end");
        assert_eq!(start(true, false), Some("I15"), "nothing was damaged since");
    }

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
