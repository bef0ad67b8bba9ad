//! Faults that corrupt a server's disk, and the faults that can follow during its recovery.
//!
//! A server that lost data doesn't vote until a leader has sent it that data again. In the meantime, it may
//! crash again or lose more data. In the `full` profile, a server that detects the corruption while it is
//! running replaces the affected files instead.

use atomix_engine::Output;
use atomix_storage::StorageError;

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::corruption::{DamageTime, FileKind, StrayWrite};
use crate::sim::devices::file::ByteDamage;
use crate::sim::devices::network::Node;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::server_state::{PlannedCrash, PlannedReadDamage};
use crate::sim::faults::{Class, Damage};
use crate::sim::nodes::server::{Server, id_of};
use crate::sim::nodes::storage_threads::{READS, Task, WriteKind};
use crate::sim::run::coverage::Situation;
use crate::sim::run::random::{Component, Random};
use crate::sim::run::scheduler::Event;
use crate::sim::run::settings::Time;
use crate::sim::run::world::World;
use crate::sim::trace::Actor;

impl World {
    /// Corrupts a server's disk, now or at the next read or write.
    pub(crate) fn damage(&mut self, class: Class, server: Node, how: Damage, down: Time, r: &mut Random) {
        let disk = self.servers[server].disk.clone();
        match how {
            Damage::Rot { part, harm, when: DamageTime::Read, .. } => {
                self.servers[server].damage.brittle =
                    Some(PlannedReadDamage { class, part, harm, down, seed: r.next() });
            }
            Damage::Astray { part, way } => {
                self.servers[server].damage.astray = Some((StrayWrite { part, way, seed: r.next() }, down));
            }
            _ if !self.may_harm(server) => self.trace_skip(server),
            Damage::Rot { .. } | Damage::InUse { .. } if self.servers[server].process.is_none() => {}
            Damage::InUse { part, harm } => {
                disk.lock().let_marks_settle();
                self.note_harm(class, server, part, disk.lock().damage_in_use(part, harm, r));
            }
            Damage::Rot { part, harm, when: DamageTime::Running, .. } => {
                disk.lock().let_marks_settle();
                self.note_harm(class, server, part, disk.lock().rot(part, harm, r));
                // The process ends later, so that the next start detects the corruption.
                self.relapse_after(down, server, r.next());
            }
            Damage::Rot { part, harm, when: DamageTime::Down, loss } => {
                // With the power, the unsynced mark could be lost.
                disk.lock().let_marks_settle();
                self.crash(server, loss, false, r);
                self.note_harm(class, server, part, disk.lock().rot(part, harm, r));
                self.come_back(server, down, r);
            }
            Damage::Lose { part, which, loss } => {
                disk.lock().let_marks_settle();
                self.crash(server, loss, false, r);
                let lost = self.note_harm(class, server, part, disk.lock().lose(part, which, r));
                self.servers[server].damage.gap |= lost && part == FileKind::Log;
                self.come_back(server, down, r);
            }
            Damage::Amnesia { .. } if !self.may_lose(server) => self.trace_skip(server),
            Damage::Amnesia { harm } => {
                self.crash(server, CrashKind::Process, false, r);
                let lost =
                    self.note_harm(class, server, FileKind::Manifest, disk.lock().rot_manifest(harm, r));
                self.servers[server].damage.amnesia |= lost;
                self.come_back(server, down, r);
            }
        }
    }

    pub(crate) fn trace_skip(&mut self, server: Node) {
        self.trace_change(Actor::Server(server), |_| {
            "is spared: it holds no log, or the cluster might not recover".into()
        });
    }

    /// Records the corruption that a disk has described. Returns whether there is any.
    fn note_harm(&mut self, class: Class, server: Node, part: FileKind, what: Option<String>) -> bool {
        let Some(what) = what else { return false };
        self.trace_change(Actor::Server(server), |_| format!("has corruption on its disk: {what}"));
        self.coverage.fault(class);
        self.coverage.count(Situation::RotAgain, u64::from(self.history.is_repairing(server)));
        self.history.harmed(server);
        let damage = &mut self.servers[server].damage;
        damage.manifest |= part == FileKind::Manifest;
        damage.ever = true;
        damage.scrub.on_harm();
        true
    }

    /// Lets the running process crash after a while.
    pub(crate) fn relapse_after(&mut self, wait: Time, server: Node, seed: u64) {
        self.server_after(wait, server, move |world| world.on_relapse(server, seed));
    }

    /// Starts a stopped server again after a while. More faults may follow.
    fn come_back(&mut self, server: Node, down: Time, random: &mut Random) {
        self.servers[server].damage.relapse = Some(random.next());
        self.after(down, Event::Boot(server));
    }

    /// A server crashes because of corruption, or during its recovery. More data may be corrupted then.
    fn on_relapse(&mut self, server: Node, seed: u64) -> Check {
        if !self.faults.enabled && !self.servers[server].faults.broken {
            return Ok(());
        }
        let random = &mut Random::of(seed);
        let loss =
            if self.faults.enabled && random.chance(0.6) { CrashKind::Power } else { CrashKind::Process };
        let repairing = self.history.is_repairing(server);
        if repairing {
            self.servers[server].disk.lock().let_marks_settle();
        }
        self.crash(server, loss, false, random);
        // A repairing server does not count for any quorum, so it may lose more.
        if repairing && self.faults.enabled && random.chance(0.3) {
            let what = self.servers[server].disk.lock().rot(FileKind::Log, ByteDamage::Bit, random);
            self.note_harm(Class::LogCorruption, server, FileKind::Log, what);
        }
        self.come_back(server, random.exponential(self.settings.longest_election() / 2), random);
        Ok(())
    }

    /// A server has started.
    pub(crate) fn after_start(&mut self, server: Node, reported: &[String]) {
        let Server { disk, damage, armed, .. } = &mut self.servers[server];
        disk.lock().looked_over();
        damage.amnesia = false;
        let manifest = std::mem::take(&mut damage.manifest);
        let gap = std::mem::take(&mut damage.gap);
        let mended = manifest && disk.lock().has_whole_manifest();
        self.coverage.count(Situation::ManifestMended, u64::from(mended));
        self.coverage.count(Situation::SegmentMissed, u64::from(gap && !reported.is_empty()));
        for what in reported {
            self.trace.change(self.now, || format!("server {} reports: {what}", id_of(server)));
        }
        let relapse =
            damage.relapse.take().filter(|_| self.faults.enabled && self.history.is_repairing(server));
        let Some(mut random) = relapse.map(Random::of) else { return };
        let delay = self.settings.write_time(1);
        match random.below(10) {
            0..=2 => {
                let down = random.exponential(self.settings.longest_election());
                let seed = random.next();
                let moment = WriteKind::Write;
                let loss = CrashKind::Power;
                *armed =
                    Some(PlannedCrash { class: Class::PowerCut, moment, loss, silent: false, down, seed });
            }
            3..=5 => self.relapse_after(random.exponential(8 * delay), server, random.next()),
            _ => {}
        }
    }

    /// A start has failed. If that is because identity and vote are lost, an operator empties the directory,
    /// and the server joins again. Returns whether it is so.
    pub(crate) fn forgets(&mut self, server: Node, error: &StorageError) -> bool {
        let may_forget =
            self.servers[server].damage.amnesia || self.history.disk(server).is_harmed_at_birth();
        if !may_forget || !matches!(error, StorageError::Corrupt(_)) {
            return false;
        }
        self.trace.change(self.now, || format!("server {} gets an empty directory: {error}", id_of(server)));
        self.coverage.count(Situation::IdentityLost, 1);
        self.wipe_directory(server);
        self.after(self.settings.longest_election(), Event::Boot(server));
        true
    }

    /// Corrupts data that a server is about to read.
    pub(crate) fn may_damage_read(&mut self, server: Node, lane: usize) {
        let at = &self.servers[server];
        let Some(PlannedReadDamage { class, part, harm, down, seed }) = at.damage.brittle else { return };
        let read = match at.process.as_ref().and_then(|process| process.threads.next(lane)) {
            Some(Task::Do(Output::Fetch { .. })) => FileKind::Log,
            Some(Task::Do(Output::ReadChunk { .. } | Output::LoadSnapshot(_) | Output::Restore(..))) => {
                FileKind::Snapshot
            }
            _ => return,
        };
        if self.faults.enabled && part == read && self.may_harm(server) {
            self.servers[server].damage.brittle = None;
            let how = Damage::Rot { part, harm, when: DamageTime::Running, loss: CrashKind::Process };
            self.damage(class, server, how, down, &mut Random::of(seed));
        }
    }

    /// Lets the next write go wrong, if that is planned.
    pub(crate) fn may_misdirect(&mut self, server: Node, lane: usize) {
        let stray = self.servers[server].damage.astray.map(|(stray, _)| stray);
        let stray = stray.filter(|_| self.faults.enabled && lane != READS && self.may_harm(server));
        self.servers[server].disk.lock().stray_next(stray);
    }

    /// A write has gone wrong.
    pub(crate) fn look_for_stray(&mut self, server: Node) {
        let what = self.servers[server].disk.lock().take_strayed();
        if let Some((stray, down)) = self.servers[server].damage.astray.take_if(|_| what.is_some()) {
            self.note_harm(Class::MisdirectedWrite, server, stray.part, what);
            self.relapse_after(down, server, stray.seed);
        }
    }

    /// Whether a server is the only voter and has lost data.
    pub(crate) fn decides_alone_in_vain(&self, server: Node) -> bool {
        self.history.is_repairing(server) && self.servers[server].decides_alone()
    }

    /// Whether corruption or a failed read has hit recovered entries that a server has left on its disk, and has not applied yet.
    pub(crate) fn has_lost_older_entries(&self, server: Node) -> bool {
        let is_unreadable = self.servers[server].raft().is_some_and(|raft| raft.unreadable_from().is_some());
        is_unreadable && self.servers[server].damage.ever
    }

    /// The server ends, and its next process finds the corruption.
    pub(crate) fn restart_for_damage(&mut self, server: Node) {
        self.trace
            .change(self.now, || format!("server {} stops: its older entries are corrupt", id_of(server)));
        let random =
            &mut Random::of(crate::sim::run::random::mix(self.servers[server].epoch.into(), server as u64));
        self.crash(server, CrashKind::Process, false, random);
        self.come_back(server, random.exponential(self.settings.longest_election() / 2), random);
    }

    /// The server stops for good. Only an operator could help.
    pub(crate) fn stops_for_damage(&mut self, server: Node) {
        self.trace.change(self.now, || {
            format!("server {} stops: it is the only voter and has lost data", id_of(server))
        });
        self.coverage.count(Situation::BeyondRepair, 1);
        let n = crate::sim::run::random::mix(u64::from(self.servers[server].epoch), server as u64);
        self.crash(
            server,
            CrashKind::Process,
            false,
            &mut Random::stream(self.seed, Component::Corruption, n),
        );
    }

    /// A server does not use a disk that has failed.
    pub(crate) fn check_silent(&self, server: Node, output: &Output) -> Check {
        let at = &self.servers[server];
        let Some(engine) = at.engine() else { return Ok(()) };
        let failed = at.faults.broken && engine.status(at.clock.read(self.now)).role == "failed";
        check!(
            Invariant::StorageContract,
            !failed,
            "server {} asks its failed disk for {output:?}",
            id_of(server)
        )
    }
}
