//! Upgrades and downgrades servers, and checks that the cluster eventually enables the operations that all of
//! them support.

use atomix_protocol::feature::is_record;
use atomix_protocol::session::RaiseLevel;
use atomix_protocol::{Configuration, Index, Member};
use atomix_raft::Raft;
use atomix_session::StateMachine;

use crate::sim::checks::version_safety::raise_in;
use crate::sim::checks::{Check, Invariant, Subject};
use crate::sim::devices::network::Node;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::Class;
use crate::sim::faults::server_state::PlannedCrash;
use crate::sim::history::membership::holds_log;
use crate::sim::nodes::server::id_of;
use crate::sim::nodes::versions::Version;
use crate::sim::run::coverage::Situation;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Component, Random, mix};
use crate::sim::run::scheduler::Event;
use crate::sim::run::world::World;

/// Part of the error message of a server whose version lacks an operation.
const LACKS: &str = "this binary";

impl World {
    /// Restarts a server with another version, after the downtime of `crash`.
    pub(crate) fn set_version(
        &mut self,
        first: Node,
        version: Version,
        crash: PlannedCrash,
        random: &mut Random,
    ) {
        let count = self.servers.len();
        // An upgrade selects the next server that does not have the version.
        let tried = if crash.class == Class::Upgrade { count } else { 1 };
        let differs = |at: &Node| self.servers[*at].process.is_some() && self.servers[*at].version != version;
        let Some(server) = (first..first + tried).map(|node| node % count).find(differs) else { return };
        self.coverage.fault(crash.class);
        self.servers[server].version = version;
        self.crash_for(crash.down, server, CrashKind::Process, false, random);
    }

    /// Upgrades all servers to the newest version.
    pub(crate) fn upgrade_all(&mut self) {
        for server in 0..self.servers.len() {
            if self.servers[server].version != Version::NEWEST {
                self.servers[server].version = Version::NEWEST;
                let mut random = Random::stream(self.seed, Component::Version, server as u64 + 1);
                self.crash(server, CrashKind::Process, false, &mut random);
            }
        }
    }

    /// A server can't read a state. That is only allowed if it lacks an operation. Then the server stops
    /// before its state differs from the others, and is upgraded later.
    pub(crate) fn unreadable(&mut self, server: Node, invariant: Invariant, detail: String) -> Check {
        check!(invariant, detail.contains(LACKS) && self.is_outrun(server), "{detail}").at_server(server)?;
        self.trace.change(self.now, || format!("server {} stops for its version: {detail}", id_of(server)));
        self.coverage.count(Situation::LevelStopped, 1);
        let at = &mut self.servers[server];
        at.version = Version::NEWEST;
        let n = mix(u64::from(at.epoch), server as u64 + 1);
        let mut random = Random::stream(self.seed, Component::Version, n);
        self.crash(server, CrashKind::Process, false, &mut random);
        let down = random.scale(self.settings.longest_election() / 4, 4 * self.settings.longest_election());
        self.after(down, Event::Boot(server));
        Ok(())
    }

    /// Whether the log allows operations that a server's version lacks.
    fn is_outrun(&self, server: Node) -> bool {
        let at = &self.servers[server];
        let through = at.raft().map_or(Index::ZERO, Raft::commit_index);
        let known = self.history.ledger.last();
        let news = (known.0 + 1..=through.0).filter_map(|index| self.history.logged(server, Index(index)));
        let raises: Vec<RaiseLevel> = news.filter_map(raise_in).collect();
        let lacks = |name: &str, level| !is_record(name) && level > at.version.level(name);
        let mut levels = self.model.reference.table.levels().iter();
        levels.any(|(name, level)| lacks(name, level))
            || raises.iter().any(|raise| lacks(&raise.kind, raise.level))
    }

    /// Whether running servers have different versions.
    pub(crate) fn is_mixed(&self) -> bool {
        let mut running = self.servers.iter().filter(|server| server.process.is_some());
        let Some(first) = running.next() else { return false };
        running.any(|server| server.version != first.version)
    }

    /// Finally, servers agree on all operations, if all members can report theirs.
    pub(crate) fn expect_levels(&mut self) -> Check {
        let Some(Configuration { members, .. }) = self.history.membership.latest() else { return Ok(()) };
        let replaced =
            |old: &Member| members.iter().any(|new| new.id > old.id && new.peer_address == old.peer_address);
        let is_silent = |member| holds_log(member) && !self.is_whole(member) && !replaced(member);
        if self.profile == Profile::Core || members.iter().any(is_silent) {
            return Ok(());
        }
        let newest = Version::NEWEST.registry(None).kinds();
        self.expect_none(
            Invariant::CommandLiveness,
            // The time of a hold begins again if a member has gone back.
            self.progress_deadline() + 3 * self.settings.additions.upgrade_hold,
            "a level of all servers is not committed",
            |world| {
                newest
                    .iter()
                    .find(|known| world.model.reference.table.levels().of(&known.kind) != known.level)
            },
        )
    }
}
