//! Decides whether the state that a server recovers at startup is acceptable.

use atomix_protocol::{Entry, EntryId};
use atomix_storage::{Recovered, StorageError};

use crate::crash_adversary::moves::Move;
use crate::crash_adversary::player::Player;
use crate::support::workload::{Model, append, index};
use crate::support::{CrashDisk, Fate, Image, OpenStorage, open};

impl Player {
    pub(crate) fn reopen(&mut self, image: Image, allowed: &[Model], damaged: bool) {
        self.note_recycled();
        self.storage = None;
        self.disk = CrashDisk::new(image);
        self.disk.fill(self.full);
        self.start(allowed, damaged);
    }

    pub(crate) fn start(&mut self, allowed: &[Model], damaged: bool) {
        self.disk.prepares();
        let found = match open(&self.disk, self.segment_bytes) {
            Err(StorageError::Full(_)) if self.full => {
                (self.full, ()) = (false, self.disk.fill(false));
                open(&self.disk, self.segment_bytes)
            }
            found => found,
        };
        let found = found.unwrap_or_else(|error| panic!("{error}; allowed: {allowed:#?}"));
        let acknowledged = self.owed.take();
        let before = if let Some(model) = allowed.iter().find(|model| same(model, &found)) {
            self.met.unfinished += usize::from(*model != self.held);
            self.held = model.clone();
            self.held.recovered.abstention = found.recovered.abstention;
            self.held.restart();
            model.clone()
        } else {
            // A snapshot that a leader sent meanwhile may connect valid entries again that were no longer
            // part of the log.
            let more = |model: &Model| {
                let start = found.recovered.snapshot.as_ref().map_or(index(0), |meta| meta.last.index);
                let mut held = model.handed_out().into_iter().filter(|entry| entry.id.index > start);
                model.recovered.abstention.is_some() && held.all(|entry| found.entries.contains(&entry))
            };
            assert!(
                damaged || allowed.iter().any(more),
                "found {:?} {:?}, not one of {allowed:#?}",
                found.recovered,
                found.entries
            );
            // If the loss of the vote is not durable yet, more corruption may reduce or end it.
            let owed = acknowledged.as_ref().filter(|_| damaged);
            let allowed = owed.map_or(allowed, std::slice::from_ref);
            self.weigh(&found, allowed);
            allowed[allowed.len() - 1].clone()
        };
        let durable = acknowledged.unwrap_or(before);
        let undurable = found.recovered.abstention != durable.recovered.abstention;
        self.owed = (undurable && self.lacks_a_copy()).then_some(durable);
        self.met.owed += usize::from(self.owed.is_some());
        if !self.is_repairing() {
            self.truth = self.held.clone();
        }
        self.begin(vec![self.held.clone()]);
        self.storage = Some(found.storage);
    }

    /// Checks what is found after corruption, and while it is being repaired.
    fn weigh(&mut self, found: &OpenStorage, allowed: &[Model]) {
        let recovered = &found.recovered;
        let entries = &found.entries;
        let fields = |recovered: &Recovered| {
            (recovered.identity, recovered.hard_state, recovered.configuration.clone())
        };
        assert!(
            allowed.iter().any(|model| fields(&model.recovered) == fields(recovered)),
            "{recovered:?}, {allowed:#?}"
        );
        let start = recovered.snapshot.as_ref().map_or(EntryId::ZERO, |meta| meta.last);
        assert!(start == EntryId::ZERO || self.snapshots.contains(&start), "{start:?} was never published");
        for (entry, at) in entries.iter().zip(start.index.0 + 1..) {
            assert_eq!(entry.id.index.0, at, "a hole");
            assert!(self.ever.contains(entry), "{entry:?} was never written");
            let covered = self.covered.get(&entry.id.index);
            let stands = covered.is_none_or(|covered| covered == entry);
            assert!(stands || recovered.abstention.is_some(), "{entry:?}, not {covered:?}");
        }
        // A durable loss of the vote must remain. Every acknowledged entry must be found, or the server must
        // have no vote up to its index.
        let durable = |model: &Model| recovered.abstention >= model.recovered.abstention;
        let needs_repair = |model: &Model| recovered.abstention >= Some(model.last().index);
        assert!(
            allowed
                .iter()
                .any(|model| durable(model) && (needs_repair(model) || complete(model, start, entries))),
            "lost without a report: {recovered:?} {entries:?}, {allowed:#?}"
        );
        let was_repairing = allowed.iter().any(|model| model.recovered.abstention.is_some());
        assert!(was_repairing || !recovered.damage.is_empty(), "in silence: {recovered:?}");
        if recovered.abstention.is_none() {
            self.met.mended += 1;
        } else if !was_repairing && !self.is_repairing() {
            self.met.repairs_begun += 1;
            // The leader may lack other entries, so from here on only acknowledged ones count.
            self.truth = allowed[allowed.len() - 1].clone();
        }
        self.held = Model { recovered: recovered.clone(), base: start, log: entries.clone() };
        self.held.recovered.damage.clear();
    }

    /// At the end the leader repairs everything. Then all data must be found as before.
    pub(crate) fn ends(&mut self) {
        self.disk.fill(false);
        self.full = false;
        if self.is_repairing() {
            self.play(&Move::RepairAll);
        }
        let wanted = self.held.clone();
        for fate in [Fate::Kept, Fate::Dropped] {
            let image = self.disk.crash(self.disk.operations().len(), |_| fate);
            let found = open(&CrashDisk::new(image), self.segment_bytes).unwrap();
            assert!(
                wanted.is(&found),
                "{fate:?}: {:?} {:?}, not {wanted:#?}",
                found.recovered,
                found.entries
            );
        }
        let after = append(self.entries(self.truth.last(), &[10]));
        self.step(&after);
        self.restart();
        let found = open(&self.disk, self.segment_bytes).unwrap();
        let snapshots_only = found.recovered.damage.iter().all(|words| words.contains("snapshot"));
        assert!(snapshots_only, "{:?}", found.recovered.damage);
    }
}

/// Whether the model matches. While a server has no vote, the remains of a torn repair may prolong that.
fn same(model: &Model, found: &OpenStorage) -> bool {
    let until = found.recovered.abstention;
    let put_off = model.recovered.abstention.is_some() && until > model.recovered.abstention;
    let until = if put_off { until } else { model.recovered.abstention };
    let recovered = Recovered { abstention: until, ..model.recovered.clone() };
    Model { recovered, ..model.clone() }.is(found)
}

/// Whether all entries after a snapshot are there.
fn complete(model: &Model, start: EntryId, entries: &[Entry]) -> bool {
    // The model knows only that entries before its base were committed.
    let from = start.index.max(model.base.index);
    let behind =
        |log: &[Entry]| log.iter().filter(|entry| entry.id.index > from).cloned().collect::<Vec<_>>();
    let reaches = start.index >= model.base.index || entries.len() as u64 >= from.since(start.index);
    reaches && behind(entries) == behind(&model.log)
}
