//! Network faults: partitions of various shapes, and connections that stall or break.

use crate::sim::checks::Check;
use crate::sim::devices::network::Node;
use crate::sim::faults::{Class, Fault, Shape};
use crate::sim::run::profile::Profile;
use crate::sim::run::random::Random;
use crate::sim::run::scheduler::Event;
use crate::sim::run::settings::{MILLISECOND, Time};
use crate::sim::run::world::World;
use crate::sim::trace::{Actor, fault_wording};

/// Number of proposals in a burst.
const BURST: u64 = 6;

/// Links, each as sender and receiver.
type Links = Vec<(Node, Node)>;

impl World {
    /// Returns the links of servers and clients that a partition cuts.
    pub(crate) fn partition(&self, shape: Shape, victim: Node, with_clients: bool, r: &mut Random) -> Links {
        let servers = self.servers.len();
        let mut pairs = cut_links(shape, servers, victim, r);
        if with_clients && matches!(shape, Shape::Isolate | Shape::Mute | Shape::Deaf) {
            for node in servers..servers + self.clients.len() {
                if shape != Shape::Deaf {
                    pairs.push((victim, node));
                }
                if shape != Shape::Mute {
                    pairs.push((node, victim));
                }
            }
        } else if !with_clients && !pairs.is_empty() {
            // Some clients are on the victim's side. They lose all servers that the victim loses.
            let beyond: Vec<Node> = (0..servers).filter(|other| pairs.contains(&(victim, *other))).collect();
            for node in (servers..servers + self.settings.clients).filter(|_| r.chance(0.4)) {
                pairs.extend(beyond.iter().flat_map(|server| [(*server, node), (node, *server)]));
            }
        }
        pairs
    }

    /// Plans that a partition moves to another server on the victim's side.
    pub(crate) fn move_cut_later(&mut self, victim: Node, pairs: &Links, lasts: Time, random: &mut Random) {
        if let Some(next) = self.other_servers(victim).find(|other| !pairs.contains(&(victim, *other))) {
            let random = Random::of(random.next());
            self.end_after(lasts, Class::SymmetricPartition, victim, move |world| {
                world.move_cut(next, lasts, random)
            });
        }
        // The old leader gets more entries than the new one will have at first.
        if self.profile == Profile::Core {
            let burst = move |world: &mut World| world.propose(victim, BURST);
            for n in 0..6 {
                self.call_after((1 + 8 * n) * MILLISECOND, burst);
            }
        }
    }

    /// The partition moves: now another server is isolated, and soon the leader of the others is paused.
    fn move_cut(&mut self, victim: Node, lasts: Time, mut random: Random) -> Check {
        if self.faults.enabled {
            self.inject(Class::SymmetricPartition, Fault::isolate(victim, 2 * lasts), &mut random)?;
            self.end_after(
                random.below(self.settings.longest_election()),
                Class::SymmetricPartition,
                victim,
                move |world| {
                    let Some(leader) = world.leader().filter(|_| world.faults.enabled) else { return Ok(()) };
                    world.inject(Class::ProcessPause, Fault::pause(leader, false, lasts), &mut random)
                },
            );
        }
        Ok(())
    }

    /// All servers but one.
    pub(crate) fn other_servers(&self, server: Node) -> impl Iterator<Item = Node> + use<> {
        (0..self.servers.len()).filter(move |other| *other != server)
    }

    pub(crate) fn clog(&mut self, from: Node, lasts: Time, random: &mut Random) {
        let to = random.below(self.servers.len() as u64) as usize;
        if from != to {
            self.block(Class::StalledLink, vec![(from, to)], lasts, random);
        }
    }

    /// Cuts at least one link for a time.
    pub(crate) fn block(&mut self, class: Class, pairs: Links, lasts: Time, random: &mut Random) {
        self.coverage.fault(class);
        self.trace_change(Actor::Cluster, |world| {
            format!("links are cut: {}", fault_wording::links(world, &pairs))
        });
        for (from, to) in &pairs {
            self.network.block(*from, *to);
            // Some servers notice the broken link before the cut ends.
            if self.profile == Profile::Core && random.chance(0.3) {
                self.after(random.below(lasts), Event::Link { at: *to, other: *from, up: false });
            }
        }
        self.checkers.term_stability.watch(&self.servers, &self.network, self.now);
        self.end_with_all(class, None, move |world| world.unblock(&pairs));
        self.end_in(lasts, self.faults.last_number);
    }

    pub(crate) fn unblock(&mut self, pairs: &Links) -> Check {
        self.trace_change(Actor::Cluster, |world| {
            format!("cut links are restored: {}", fault_wording::links(world, pairs))
        });
        self.checkers.term_stability.check(&self.servers, self.now, &self.settings)?;
        for &(from, to) in pairs {
            self.network.unblock(self.now, from, to);
            if !self.network.is_blocked(from, to) {
                self.report_link(from, to, true);
            }
        }
        self.settle_network();
        self.checkers.term_stability.watch(&self.servers, &self.network, self.now);
        Ok(())
    }

    /// Without whole servers, there are no connections. A server learns of a link's state after a network
    /// delay.
    pub(crate) fn report_link(&mut self, at: Node, other: Node, up: bool) {
        if self.profile == Profile::Core {
            let wait = self.network.delay();
            self.after(wait, Event::Link { at, other, up });
        }
    }

    pub(crate) fn reset(&mut self, server: Node, half_open: bool, random: &mut Random) {
        if self.profile == Profile::Full {
            return self.reset_node(Class::ConnectionReset, server, half_open, || random.chance(0.5));
        }
        let other = random.below(self.servers.len() as u64) as usize;
        if other != server {
            let both = [server, other].into_iter().all(|node| self.servers[node].process.is_some());
            self.coverage.faults_of(Class::ConnectionReset, u64::from(both));
            self.after(0, Event::Link { at: other, other: server, up: false });
            if !half_open {
                self.after(0, Event::Link { at: server, other, up: false });
            }
            for (at, other) in [(other, server), (server, other)] {
                self.after(random.range(1, 50) * MILLISECOND, Event::Link { at, other, up: true });
            }
        }
    }

    /// Breaks each connection of a node for which `hit` returns true. If `half`, only one end notices.
    pub(crate) fn reset_node(&mut self, class: Class, node: Node, half: bool, mut hit: impl FnMut() -> bool) {
        let broken: Vec<_> = self.network.connections_of(node).into_iter().filter(|_| hit()).collect();
        self.coverage.faults_of(class, u64::from(!broken.is_empty()));
        for connection in broken {
            self.network.reset(self.now, connection, half);
        }
        self.settle_network();
    }
}

/// Returns the links that a partition of this shape cuts, each as sender and receiver.
fn cut_links(shape: Shape, servers: usize, victim: usize, random: &mut Random) -> Links {
    let mut order: Vec<usize> = (0..servers).filter(|server| *server != victim).collect();
    random.shuffle(&mut order);
    order.insert(0, victim);
    let place = |server: usize| order.iter().position(|at| *at == server).unwrap_or(0);
    // The largest minority shows most, so half of the partitions have it.
    let minority = (servers.max(3) - 1) / 2;
    let others = minority.max(2) - 1;
    let side =
        if random.chance(0.5) { minority } else { random.range(1, (servers as u64).max(2) - 1) as usize };
    let half = servers / 2;
    let mut drawn: Vec<bool> = (0..servers * servers).map(|_| random.chance(0.3)).collect();
    if !drawn.iter().any(|cut| *cut) {
        drawn.fill(true);
    }
    let is_cut = |from: usize, to: usize| {
        let a = place(from);
        let b = place(to);
        let low = a.min(b);
        let high = a.max(b);
        match shape {
            Shape::Isolate => low == 0,
            Shape::Moving => (a <= others) != (b <= others),
            Shape::Split => (a < side) != (b < side),
            Shape::Mute => a == 0,
            Shape::Deaf => b == 0,
            Shape::Directed => drawn[from * servers + to],
            Shape::Pairs => drawn[low * servers + high],
            // The victim is the bridge.
            Shape::Bridge => low != 0 && (a <= half) != (b <= half),
            Shape::Ring => (high - low).min(servers - (high - low)) > servers.div_ceil(4),
        }
    };
    let pairs = (0..servers).flat_map(|from| (0..servers).map(move |to| (from, to)));
    pairs.filter(|(from, to)| from != to && is_cut(*from, *to)).collect()
}
