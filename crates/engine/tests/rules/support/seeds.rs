//! Helpers for servers that start from seeds. They also stand in for the driver when a server stops or
//! rejoins.

use std::cell::Cell;
use std::time::Duration;

use atomix_engine::{AutopilotOptions, Engine, Input, StopReason};
use atomix_protocol::{Address, MemberKind};

use crate::support::world::World;

pub(crate) const REPLACE_AFTER: Duration = Duration::from_secs(5);

pub(crate) fn address(server: usize) -> Address {
    Address::new(format!("server-{}", server + 1))
}

pub(crate) fn settings() -> AutopilotOptions {
    AutopilotOptions { replace_after: REPLACE_AFTER, ..AutopilotOptions::default() }
}

impl World {
    /// Adds an empty server with these seeds. It does not run yet.
    pub(crate) fn instance(&mut self, seeds: &[usize]) -> usize {
        let server = self.joiner(&[]);
        self.servers[server].join = seeds.iter().copied().map(address).collect();
        self.servers[server].autopilot = Some(settings());
        server
    }

    /// Returns ready servers that have started at once.
    pub(crate) fn service(count: usize) -> Self {
        let mut world = World::new(0);
        world.scale_out(count);
        world
    }

    /// Starts empty servers whose seeds name all that run, and waits until all are ready.
    pub(crate) fn scale_out(&mut self, count: usize) {
        let new = self.servers.len()..self.servers.len() + count;
        let seeds: Vec<usize> = self.running().into_iter().chain(new.clone()).collect();
        for server in new {
            self.instance(&seeds);
            self.start(server);
        }
        self.until_ready();
    }

    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.servers.len()).filter(|server| self.servers[*server].engine.is_some()).collect()
    }

    pub(crate) fn until_ready(&mut self) {
        // Building a status is slow, so start with the server that wasn't ready last time.
        let awaited = Cell::new(0);
        self.until("ready servers", |world| {
            let mut servers = (awaited.get()..world.servers.len()).chain(0..awaited.get());
            let is_unready =
                |server: &usize| world.servers[*server].engine.is_some() && !world.status(*server).is_ready();
            servers.find(is_unready).inspect(|server| awaited.set(*server)).is_none()
        });
    }

    /// Gives each of these servers the input at the same time, and ends it as soon as it has handed over.
    pub(crate) fn depart(&mut self, servers: &[usize], input: fn() -> Input) {
        for server in servers {
            self.step(*server, input());
        }
        let is_done = |world: &World, server: usize| {
            world.servers[server].engine.as_ref().is_some_and(|engine| !Engine::is_handing_over(engine))
        };
        while servers.iter().any(|server| self.servers[*server].engine.is_some()) {
            self.until("a hand-over", |world| servers.iter().any(|server| is_done(world, *server)));
            for server in servers {
                if is_done(self, *server) {
                    self.crash(*server);
                }
            }
        }
    }

    pub(crate) fn stop(&mut self, servers: &[usize]) {
        self.depart(servers, || Input::HandOver);
    }

    /// Starts the servers again that the leader has removed, as their drivers do.
    pub(crate) fn rejoin(&mut self) {
        for server in 0..self.servers.len() {
            if self.servers[server].stopped == Some(StopReason::MustJoinAgain) {
                self.wipe(server);
                self.servers[server]
                    .autopilot
                    .iter_mut()
                    .for_each(|settings| settings.expects_cluster = true);
                self.start(server);
            }
        }
    }

    /// Returns the servers whose addresses have a role in the leader's configuration.
    pub(crate) fn with_role(&self, kind: MemberKind) -> Vec<usize> {
        let members = self.leader().map(|leader| self.status(leader).members).unwrap_or_default();
        let has_role = |server: &usize| {
            members.iter().any(|member| member.kind == kind && member.peer_address == address(*server))
        };
        (0..self.servers.len()).filter(has_role).collect()
    }

    /// Returns the numbers of voters, learners and reserves.
    pub(crate) fn roles(&self) -> [usize; 3] {
        let members = self.leader().map(|leader| self.status(leader).members).unwrap_or_default();
        [MemberKind::Voter, MemberKind::Learner, MemberKind::Reserve]
            .map(|kind| members.iter().filter(|member| member.kind == kind).count())
    }

    pub(crate) fn gauge(&self, server: usize, name: &str) -> u64 {
        self.engine(server).named_counters().into_iter().find(|(key, _)| key == name).expect("a gauge").1
    }
}
