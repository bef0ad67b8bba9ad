//! Starts a server on a data directory from another cluster.
//!
//! The other members must not send that server any Raft messages, and the server must stop once it notices
//! the mistake. It gets its own directory back when the fault ends.
//!
//! Two similar mistakes aren't simulated here. The `impostor` module covers a copy of a running member's
//! directory, which servers recognize by its different boot nonce. A server can't detect that its own
//! directory was replaced with an old backup, so an operator must instead empty the directory and let the
//! server rejoin.

use atomix_protocol::{ClusterId, Configuration, HardState, Identity, Incarnation, WriteBatch};
use atomix_storage::Storage;
use bytes::Bytes;

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::restarts::storage_failed;
use crate::sim::faults::server_state::ForeignDirectory;
use crate::sim::faults::stale_mark::no_op;
use crate::sim::faults::{Class, Target};
use crate::sim::nodes::server::{configuration, id_of};
use crate::sim::nodes::storage_threads::{Threads, recover};
use crate::sim::run::coverage::Situation;
use crate::sim::run::random::{Random, mix};
use crate::sim::run::settings::Time;
use crate::sim::run::world::World;

/// Kinds of frames for consensus.
pub(crate) const CONSENSUS: std::ops::RangeInclusive<u8> = 16..=31;

impl World {
    /// Whether any server has the directory of another cluster.
    pub(crate) fn has_foreign(&self) -> bool {
        self.servers.iter().any(|server| server.foreign.is_some())
    }

    /// Whether this server has the directory of another cluster.
    pub(crate) fn is_foreign(&self, server: Node) -> bool {
        self.servers[server].foreign.is_some()
    }

    /// Starts a server with the directory of another cluster.
    pub(crate) fn exchange(&mut self, victim: Target, lasts: Time, down: Time, random: &mut Random) -> Check {
        let server = self.victim(victim);
        // It is always the same address. A server stops if most of its peers belong to another cluster.
        let members = self.history.membership.latest().map_or(0, |latest| latest.members.len());
        let place = self.settings.servers > 2 && members > 2 && server + 1 == self.settings.servers;
        let runs = self.servers[server].process.is_some() && !self.is_foreign(server);
        // A joining server joins the first cluster that it finds.
        let looks = self.servers.iter().any(|other| other.id.is_none() && other.has_begun());
        if looks || !place || !runs || !self.belongs(server) {
            return Ok(());
        }
        self.coverage.fault(Class::ForeignDirectory);
        self.crash_for(down, server, CrashKind::Process, false, random);
        let at = &mut self.servers[server];
        at.foreign = Some(ForeignDirectory { own: std::mem::take(&mut *at.disk.lock()), stopped: false });
        let batch = foreign_data(server, self.settings.servers, random);
        let written = recover(&at.disk, self.settings.segment_bytes).and_then(|(mut to, _)| to.write(&batch));
        written.map_err(|why| storage_failed(server, why))?;
        let lasts = lasts + self.settings.longest_election();
        self.end_after(lasts, Class::ForeignDirectory, server, move |world| {
            // The server gets its own directory back, unless an operator has emptied the directory since.
            let Some(foreign) = &mut world.servers[server].foreign else { return Ok(()) };
            let own = std::mem::take(&mut foreign.own);
            let mut random = Random::of(mix(world.seed, world.faults.last_number));
            world.crash_for(down, server, CrashKind::Process, false, &mut random);
            let at = &mut world.servers[server];
            at.foreign = None;
            *at.disk.lock() = own;
            // The disk may have room again.
            at.disk.lock().limit(None);
            Ok(())
        });
        Ok(())
    }

    /// Starts a server with another cluster's directory. The checkers ignore its data.
    pub(crate) fn boot_foreign(&mut self, server: Node) -> Check {
        let at = &mut self.servers[server];
        if at.foreign.as_ref().is_none_or(|foreign| foreign.stopped) {
            return Ok(());
        }
        let opened = Threads::open(&at.disk, self.settings.segment_bytes);
        let (threads, found, job) = opened.map_err(|why| storage_failed(server, why))?;
        at.disk.lock().complete(job);
        let started = at.start(self.now, self.profile, &self.settings, threads, found);
        started.map_err(|why| storage_failed(server, why))?;
        self.step(server)
    }

    /// No member sends it messages of consensus.
    pub(crate) fn check_told_foreign(&self, server: Node, frame: &Bytes) -> Check {
        let consensus = frame.first().is_some_and(|kind| CONSENSUS.contains(kind));
        let is_told = consensus && self.is_foreign(server);
        check!(
            Invariant::ServerIdentity,
            !is_told,
            "server {} of another cluster is spoken to of consensus",
            id_of(server)
        )
    }

    /// The server has noticed the error.
    pub(crate) fn foreign_stops(&mut self, server: Node, why: &str) {
        self.trace.change(self.now, || {
            format!("server {} notices its foreign directory and stops: {why}", id_of(server))
        });
        self.coverage.count(Situation::StrangerStopped, 1);
        if let Some(foreign) = &mut self.servers[server].foreign {
            foreign.stopped = true;
        }
        self.crash(
            server,
            CrashKind::Process,
            false,
            &mut Random::of(mix(self.seed, self.faults.last_number)),
        );
    }
}

/// Draws the data of a server that had the same address in another cluster.
fn foreign_data(server: Node, servers: usize, random: &mut Random) -> WriteBatch {
    let mut configuration = Configuration { cluster: ClusterId(random.token()), ..configuration(servers) };
    for member in &mut configuration.members {
        member.incarnation = Incarnation(random.token());
    }
    let entry = no_op(random.range(1, 9), 1);
    WriteBatch {
        identity: Some(Identity { incarnation: configuration.members[server].incarnation }),
        configuration: Some(configuration),
        hard_state: Some(HardState { term: entry.id.term, voted_for: None }),
        entries: vec![entry],
        ..WriteBatch::default()
    }
}
