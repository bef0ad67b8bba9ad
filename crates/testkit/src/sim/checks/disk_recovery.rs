//! [`Invariant::DiskRecovery`]: a restarting server either recovers everything that it acknowledged, or
//! detects that it lost data.

use std::fmt::Debug;

use atomix_protocol::{Entry, EntryId, Index};
use atomix_storage::Recovered;

use crate::sim::checks::{
    Check, Invariant, Subject, commit_durability, data_integrity, no_vote_during_repair, require,
};
use crate::sim::history::History;
use crate::sim::history::logs::{DiskRecord, LogImage, RequestedWrite, chain};
use crate::sim::run::coverage::Situation;
use crate::sim::trace::wording::list;

/// The result of a recovery.
struct Recovery<'a> {
    found: &'a Recovered,
    base: EntryId,
    log: LogImage,
}

/// A server finds all acknowledged data, and nothing that was never written. After corruption, data may be
/// missing if the server notices.
pub(crate) fn check_recovery(
    history: &mut History,
    server: usize,
    found: &Recovered,
    entries: &[Entry],
) -> Check {
    let base = found.snapshot.as_ref().map_or(EntryId::ZERO, |meta| meta.last);
    if base != EntryId::ZERO {
        commit_durability::check_snapshot(history, base)?;
    }
    let mut log = LogImage::behind(base, history.ledger.chain_at(base.index).unwrap_or(0));
    for entry in entries {
        data_integrity::check_entry(history, "found", entry)?;
        let last = log.last();
        check!(
            Invariant::DiskRecovery,
            entry.id.index == last.index.next(),
            "found {} behind {last}",
            entry.id
        )?;
        log.push(entry.id.term, chain(log.last_chain(), entry));
    }
    let start = Recovery { found, base, log };
    let disk = history.disk(server);
    start.check_settings(disk)?;
    let missing = start.missing(disk);
    start.check_log(disk, missing)?;
    start.check_repair_until(disk, missing)?;
    if disk.repair_until.is_some() && found.abstention.is_none() {
        no_vote_during_repair::check_has_everything(history, server, &start.log, base)?;
    }
    let situations = start.situations(disk);
    history.situations.extend(situations);
    start.begin_anew(history.disk_mut(server), missing);
    Ok(())
}

impl Recovery<'_> {
    /// Checks vote, identity and configuration. Two files have them, so neither a crash nor the corruption of one
    /// file loses them.
    fn check_settings(&self, disk: &DiskRecord) -> Check {
        if disk.is_harmed_at_birth() {
            return Ok(());
        }
        let asked = disk.asked(|write| write.batch.hard_state).collect();
        check_value(&self.found.hard_state, &disk.durable_hard_state, asked)?;
        let asked = disk.asked(|write| write.batch.identity).map(Some).collect();
        check_value(&self.found.identity, &disk.durable_identity, asked)?;
        let asked = disk.asked(|write| write.batch.configuration.clone()).map(Some).collect();
        check_value(&self.found.configuration, &disk.durable_configuration, asked)
    }

    fn is_whole(&self, disk: &DiskRecord) -> bool {
        self.is_prefix_of_write(disk) && self.base >= disk.snapshot
    }

    /// Checks the log. It has only written entries, and all acknowledged ones unless data was corrupted. A
    /// repairing server may find lost data again: an old snapshot leads to it, or a power cut undoes a
    /// misplaced write.
    fn check_log(&self, disk: &DiskRecord, missing: Option<Index>) -> Check {
        let log = &self.log;
        let written = log.last() == self.base || disk.ends.contains(&log.last_chain());
        let is_end = |(_, lost): &(EntryId, LogImage)| {
            lost.at(log.last().index).is_some_and(|(_, chain)| chain == log.last_chain())
        };
        let more = disk.repair_until.is_some() && (missing.is_none() || disk.lost.iter().any(is_end));
        require(Invariant::DiskRecovery, self.is_whole(disk) || (disk.harmed || more) && written, || {
            let found = format!("a log through {} behind a snapshot of {}", log.last(), self.base);
            let durable = format!("durable was {} behind {}", disk.durable.last(), disk.snapshot);
            format!("found {found}, {durable}; harmed {}, written {written}", disk.harmed)
        })
    }

    /// Whether the log is the durable one, perhaps with a part of the incomplete write.
    fn is_prefix_of_write(&self, disk: &DiskRecord) -> bool {
        if self.is_found(&disk.durable) {
            return true;
        }
        let Some(write) = disk.in_flight.first() else { return false };
        // The fields of a batch are written in order, so the hard state comes before the log.
        let settled = |write: &RequestedWrite| {
            write.batch.hard_state.is_none_or(|asked| asked == self.found.hard_state)
        };
        settled(write)
            && (0..=write.entries.len()).any(|count| {
                let mut log = disk.durable.clone();
                write.apply(&mut log, count);
                self.is_found(&log)
            })
    }

    /// Whether the log ends where a part of the incomplete write would end it. The snapshot may differ.
    fn ends_like_write(&self, disk: &DiskRecord) -> bool {
        let Some(write) = disk.in_flight.first() else { return false };
        (0..=write.entries.len()).any(|count| {
            let mut log = disk.durable.clone();
            write.apply(&mut log, count);
            (log.last(), log.last_chain()) == (self.log.last(), self.log.last_chain())
        })
    }

    fn is_found(&self, log: &LogImage) -> bool {
        let found = (self.log.last(), self.log.last_chain());
        let goes_on = log.at(self.base.index).is_some_and(|(term, _)| term == self.base.term);
        found == if goes_on { (log.last(), log.last_chain()) } else { (self.base, self.log.last_chain()) }
    }

    /// Returns the last acknowledged index, if that entry is missing.
    fn missing(&self, disk: &DiskRecord) -> Option<Index> {
        if self.is_whole(disk) {
            return None;
        }
        let last = disk.durable.last().index;
        let chain = disk.durable.last_chain();
        let holds = |index: Index, chain| {
            self.base.index > index || self.log.at(index).is_some_and(|(_, found)| found == chain)
        };
        let covered = self.base >= disk.snapshot || self.log.last().index >= disk.snapshot.index;
        let of_snapshot = (!covered).then_some(disk.snapshot.index);
        // The incomplete write may have replaced that entry, as its leader had asked.
        let of_log = (!holds(last, chain) && !self.ends_like_write(disk)).then_some(last);
        of_snapshot.max(of_log)
    }

    /// Checks that a server repairs its log exactly if it has lost data, and up to the right index.
    fn check_repair_until(&self, disk: &DiskRecord, missing: Option<Index>) -> Check {
        let found = self.found.abstention;
        let durable = disk.repair_until;
        let asked: Vec<_> = disk.asked(|write| write.batch.abstention).collect();
        let before = if asked.contains(&found) {
            found
        } else if disk.harmed {
            // The incomplete write may have ended the repair. Later corruption can begin another one that ends
            // earlier.
            asked.into_iter().fold(durable, Option::min)
        } else {
            durable
        };
        let least = before.max(missing);
        let last = self.log.last();
        let checked = check!(
            Invariant::DiskRecovery,
            found >= least,
            "withholds its vote {}, but must {}",
            until(found),
            until(least)
        );
        checked.context(|| {
            format!("its log ends with {last}, and the last missing index is {}", list(missing))
        })?;
        // A server may report a torn write as corruption, as long as it still votes.
        let has_reason = found.is_none() || disk.harmed || before.is_some();
        let damage = &self.found.damage;
        check!(
            Invariant::SelfRepair,
            has_reason,
            "repairs until {found:?} for {damage:?}, and nothing was corrupted"
        )
    }

    /// The situations that this start has met.
    fn situations(&self, disk: &DiskRecord) -> Vec<Situation> {
        let asked = disk.in_flight.first().and_then(|write| write.batch.hard_state);
        let voted = asked.is_some_and(|asked| asked.voted_for.is_some() && self.found.hard_state != asked);
        let begins = self.found.abstention.is_some() && disk.repair_until.is_none();
        let noticed = disk.harmed && !self.found.damage.is_empty();
        let situations = [
            (Situation::UnsyncedVoteLost, voted),
            (Situation::DamageFound, noticed),
            (Situation::DamageCovered, noticed && self.found.abstention.is_none()),
            (Situation::RepairBegun, begins),
            (Situation::RepairKept, self.found.abstention.is_some() && disk.repair_until.is_some()),
            (Situation::FellBack, self.base < disk.snapshot && self.base != EntryId::ZERO),
        ];
        situations.into_iter().filter_map(|(situation, met)| met.then_some(situation)).collect()
    }

    /// Records the content of the disk after a start.
    fn begin_anew(self, disk: &mut DiskRecord, missing: Option<Index>) {
        let before = std::mem::take(disk);
        *disk = DiskRecord {
            issued: self.log.clone(),
            durable: self.log,
            durable_hard_state: self.found.hard_state,
            durable_identity: self.found.identity,
            durable_configuration: self.found.configuration.clone(),
            snapshot: self.base,
            repair_until: self.found.abstention,
            ends: before.ends,
            ..DiskRecord::default()
        };
        if disk.repair_until.is_some() {
            disk.lost = before.lost;
            disk.given_snapshot = before.repair_until.is_some() && before.given_snapshot;
            if missing.is_some() {
                disk.lost.push((before.snapshot, before.durable));
            }
        }
    }
}

/// The end of a repair, in words.
fn until(index: Option<Index>) -> String {
    index.map_or("not at all".into(), |index| format!("until index {index}"))
}

/// A found value is the durable one, or that of an incomplete write.
fn check_value<T: Debug + PartialEq>(found: &T, durable: &T, asked: Vec<T>) -> Check {
    let is_known = found == durable || asked.contains(found);
    check!(Invariant::DiskRecovery, is_known, "found {found:?}, durable was {durable:?}, asked for {asked:?}")
}

#[cfg(test)]
mod tests {
    use atomix_protocol::{ClusterTime, EntryKind, HardState, Term, WriteBatch};
    use atomix_raft::Role;
    use bytes::Bytes;

    use super::*;
    use crate::sim::checks::checkers::{complete_write, record_write};
    use crate::sim::history::logs::CommittedEntry;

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

    /// A history with one server. The server has written five entries, and three are committed.
    fn history() -> History {
        let mut history = History::new(1);
        let hard_state = Some(HardState { term: Term(1), voted_for: None });
        let batch = WriteBatch { hard_state, entries: entries(1..=5), ..WriteBatch::default() };
        record_write(&mut history, 0, 1, &batch).unwrap();
        complete_write(&mut history, 0, 1).unwrap();
        for entry in entries(1..=3) {
            let chain = history.known.find(entry.id).unwrap().0;
            history.ledger.push(CommittedEntry { entry, chain, in_term: Term(1) });
        }
        history
    }

    fn found(repair_until: Option<u64>) -> Recovered {
        let hard_state = HardState { term: Term(1), voted_for: None };
        Recovered { hard_state, abstention: repair_until.map(Index), ..Recovered::default() }
    }

    fn violated(check: Check) -> Option<Invariant> {
        check.err().map(|failure| failure.invariant)
    }

    #[test]
    fn a_start_must_notice_lost_entries_and_repair_them() {
        let start = |harmed: bool, repair_until, through| {
            let mut history = history();
            history.disk_mut(0).harmed = harmed;
            violated(check_recovery(&mut history, 0, &found(repair_until), &entries(1..=through)))
        };
        assert_eq!(start(false, None, 5), None);
        assert_eq!(start(false, None, 4), Some(Invariant::DiskRecovery), "something is gone");
        assert_eq!(start(false, Some(5), 5), Some(Invariant::SelfRepair), "nothing is gone");
        assert_eq!(start(true, None, 5), None);
        assert_eq!(start(true, Some(9), 5), None, "more than enough");
        assert_eq!(start(true, None, 4), Some(Invariant::DiskRecovery), "not noticed");
        assert_eq!(start(true, Some(4), 3), Some(Invariant::DiskRecovery), "not far enough");
        assert_eq!(start(true, Some(5), 0), None, "all is gone, and known to be");
    }

    #[test]
    fn a_start_finds_only_written_data() {
        let mut other = entries(1..=4);
        other[3].payload = Bytes::from_static(b"other");
        let mut history = history();
        history.disk_mut(0).harmed = true;
        assert_eq!(
            violated(check_recovery(&mut history, 0, &found(Some(5)), &other)),
            Some(Invariant::DataIntegrity)
        );
        assert_eq!(
            violated(check_recovery(&mut history, 0, &found(Some(5)), &entries(1..=6))),
            Some(Invariant::DiskRecovery)
        );
        let later = HardState { term: Term(0), voted_for: None };
        let old = Recovered { hard_state: later, ..found(Some(5)) };
        assert_eq!(
            violated(check_recovery(&mut history, 0, &old, &entries(1..=2))),
            Some(Invariant::DiskRecovery),
            "an older vote"
        );
    }

    #[test]
    fn a_repairing_server_counts_for_its_lost_copies_and_gives_no_vote() {
        let mut history = history();
        history.harmed(0);
        check_recovery(&mut history, 0, &found(Some(5)), &entries(1..=1)).unwrap();
        let chain = history.ledger.chain_at(Index(3)).unwrap();
        assert!(!history.is_sound(0) && history.disk(0).answers_for(Index(3), chain));
        assert!(!history.disk(0).holds(Index(3), chain));
        assert_eq!(
            violated(no_vote_during_repair::check_role(&history, 0, Some(Role::PreCandidate))),
            Some(Invariant::NoVoteDuringRepair)
        );
        assert_eq!(violated(no_vote_during_repair::check_role(&history, 0, Some(Role::Follower))), None);
        let clear = WriteBatch { abstention: Some(None), ..WriteBatch::default() };
        assert_eq!(
            violated(record_write(&mut history, 0, 2, &clear)),
            Some(Invariant::NoVoteDuringRepair),
            "too early"
        );
        let more = WriteBatch { entries: entries(2..=3), ..WriteBatch::default() };
        record_write(&mut history, 0, 2, &more).unwrap();
        complete_write(&mut history, 0, 2).unwrap();
        record_write(&mut history, 0, 3, &clear).unwrap();
        complete_write(&mut history, 0, 3).unwrap();
        assert!(history.is_sound(0) && history.disk(0).lost.is_empty());
    }

    #[test]
    fn a_repair_outlives_a_start() {
        let mut history = history();
        history.harmed(0);
        check_recovery(&mut history, 0, &found(Some(5)), &entries(1..=1)).unwrap();
        assert_eq!(
            violated(check_recovery(&mut history, 0, &found(None), &entries(1..=1))),
            Some(Invariant::DiskRecovery)
        );
        check_recovery(&mut history, 0, &found(Some(5)), &entries(1..=1)).unwrap();
        assert_eq!(history.disk(0).lost.len(), 1, "what was lost once counts once");
    }
    #[test]
    fn a_repair_that_was_being_ended_may_be_followed_by_another() {
        let start = |ends: bool, harmed: bool| {
            let mut history = history();
            history.harmed(0);
            check_recovery(&mut history, 0, &found(Some(u64::MAX)), &entries(1..=1)).unwrap();
            let more = WriteBatch { entries: entries(2..=3), ..WriteBatch::default() };
            record_write(&mut history, 0, 2, &more).unwrap();
            complete_write(&mut history, 0, 2).unwrap();
            if ends {
                let clear = WriteBatch { abstention: Some(None), ..WriteBatch::default() };
                record_write(&mut history, 0, 3, &clear).unwrap();
            }
            if harmed {
                history.harmed(0);
            }
            violated(check_recovery(&mut history, 0, &found(Some(3)), &entries(1..=1)))
        };
        assert_eq!(start(true, true), None);
        assert_eq!(
            start(false, true),
            Some(Invariant::DiskRecovery),
            "the first corruption allows no earlier end"
        );
        assert_eq!(start(true, false), Some(Invariant::DiskRecovery), "nothing was corrupted since");
    }
}
