//! Tracks the other servers' addresses, the connections to those servers, and when to redial them.
//!
//! A *target* is an address that this server dials. A *listed* server is one whose address is in
//! `Options::bootstrap` or `Options::join`.

use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::autopilot::Discovery;
use atomix_protocol::{Address, ClusterId, Configuration, Incarnation, LinkId, LocalTime, ServerId};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use crate::options::Options;

/// The initial pause before redialing.
const BACKOFF: Duration = Duration::from_millis(10);
/// The maximum pause before redialing.
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// The backoff is reset if a connection stayed open for this long.
const STABLE: Duration = Duration::from_secs(1);

/// What this server knows about an address that it dials.
#[derive(Debug, Default)]
pub(crate) struct Target {
    /// Whether a member is expected at this address, as opposed to a server that is only listed.
    pub(crate) member: bool,
    pub(crate) link: Option<LinkId>,
    /// The time of the next attempt to dial. This is `None` while there is a connection, or if none is needed
    /// anymore.
    next_dial: Option<LocalTime>,
    backoff: Duration,
    open_since: Option<LocalTime>,
    /// Whether at least one attempt to connect has finished, successfully or not.
    asked: bool,
    /// The cluster ID that the server at this address reported, as of the last handshake in which it didn't
    /// share a cluster with this server.
    cluster: Option<ClusterId>,
    /// Whether the last server that responded at this address belongs to another cluster.
    foreign: bool,
    /// Whether a server of this cluster has ever responded at this address.
    own: bool,
    /// The reason why the server at this address rejects this one as a member, if it does.
    refused: Option<String>,
    /// The incarnation of the server at this address, if it reported on the current connection that its data
    /// directory is empty.
    pub(crate) empty: Option<Incarnation>,
    /// The incarnation and the discovery response from the current connection, if the server at this address
    /// is empty and was started from seeds.
    pub(crate) discovered: Option<(Incarnation, Discovery)>,
    /// The address that was advertised in the last discovery response.
    pub(crate) advertised: Option<Address>,
    /// The configuration that the server at this address last reported while this server was empty, and when
    /// it did.
    pub(crate) report: Option<(Configuration, LocalTime)>,
    /// Whether the last response at this address came from this server itself.
    pub(crate) is_this_server: bool,
    /// Whether this address can only lead to this server itself. This is set only if the server started from
    /// seeds, because seeds are resolved to addresses that each belong to a single server.
    is_only_this_server: bool,
    /// The member that last responded at this address.
    server: Option<ServerId>,
    /// Whether the last attempt to connect found a cluster with a different name.
    pub(crate) has_other_name: bool,
    /// The reason why the cluster name at this address doesn't match this server's, if it doesn't.
    pub(crate) name_problem: Option<String>,
    /// The leader's address, if the server at this address provided it when rejecting this one as a removed
    /// member.
    pub(crate) referral: Option<Address>,
}

/// The other servers, and the connections to and from them.
#[derive(Debug)]
pub(crate) struct Peers {
    pub(crate) targets: BTreeMap<Address, Target>,
    /// The connections that this server dialed and uses to send its messages. If the other server hasn't
    /// dialed a connection of its own, it responds on the same connection.
    pub(crate) outgoing: BTreeMap<ServerId, LinkId>,
    /// The connections that other servers dialed, on which their messages arrive.
    pub(crate) incoming: BTreeMap<ServerId, LinkId>,
    probes: u64,
    /// The source of the random jitter in redial pauses.
    random: Xoshiro256PlusPlus,
}

impl Peers {
    pub(crate) fn new(seed: u64) -> Self {
        Peers {
            targets: BTreeMap::new(),
            outgoing: BTreeMap::new(),
            incoming: BTreeMap::new(),
            probes: 0,
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
        }
    }

    /// Replaces the addresses to dial. Each value in `wanted` says whether a member is expected at that
    /// address.
    pub(crate) fn set_targets(&mut self, now: LocalTime, wanted: BTreeMap<Address, bool>) {
        self.targets.retain(|address, _| wanted.contains_key(address));
        for (address, member) in wanted {
            let target = self.targets.entry(address).or_default();
            target.member = member;
            if target.link.is_none() {
                target.next_dial = Some(now);
                target.backoff = BACKOFF;
            }
        }
    }

    pub(crate) fn expects_member(&self, address: &Address) -> bool {
        self.targets.get(address).is_some_and(|target| target.member)
    }

    /// Returns the time when the current connection to an address completed its handshake.
    pub(crate) fn open_since(&self, address: &Address) -> Option<LocalTime> {
        self.targets.get(address)?.open_since
    }

    /// Returns whether this server has an outgoing connection to `server`.
    pub(crate) fn reaches(&self, server: ServerId) -> bool {
        self.outgoing.contains_key(&server)
    }

    pub(crate) fn links_of(&self, server: ServerId) -> Vec<LinkId> {
        [&self.outgoing, &self.incoming].into_iter().filter_map(|links| links.get(&server).copied()).collect()
    }

    pub(crate) fn next_probe(&mut self) -> u64 {
        self.probes += 1;
        self.probes
    }

    /// Records a handshake at a dialed address with a server that doesn't share a cluster with this one.
    pub(crate) fn met_forming(&mut self, address: &Address, cluster: Option<ClusterId>, now: LocalTime) {
        if let Some(target) = self.targets.get_mut(address) {
            target.open_since = Some(now);
            target.cluster = cluster;
            target.has_other_name = false;
            target.name_problem = None;
            target.is_this_server = false;
            target.asked = true;
        }
    }

    /// Records that a server of this cluster responded at a dialed address, and returns whether a member is
    /// expected there. If the address is only listed in the settings, it isn't dialed again.
    pub(crate) fn met_member(&mut self, address: &Address, now: LocalTime) -> bool {
        let Some(target) = self.targets.get_mut(address) else { return false };
        target.asked = true;
        target.own = true;
        target.foreign = false;
        target.refused = None;
        target.has_other_name = false;
        target.name_problem = None;
        target.referral = None;
        target.open_since = Some(now);
        if !target.member {
            target.link = None;
            target.next_dial = None;
        }
        target.member
    }

    pub(crate) fn note_server(&mut self, address: &Address, server: ServerId) {
        if let Some(target) = self.targets.get_mut(address) {
            target.server = Some(server);
        }
    }

    pub(crate) fn met_this_server(&mut self, address: &Address, is_seed: bool) {
        if let Some(target) = self.targets.get_mut(address) {
            target.is_this_server = true;
            target.is_only_this_server = is_seed;
        }
    }

    /// Records that an address leads to a cluster with a different name. This must be called after the
    /// connection was closed, because `lost` clears the flag.
    pub(crate) fn met_other_name(&mut self, address: &Address) {
        if let Some(target) = self.targets.get_mut(address) {
            target.has_other_name = true;
            target.foreign = false;
        }
    }

    pub(crate) fn met_foreign(&mut self, address: &Address) {
        if let Some(target) = self.targets.get_mut(address) {
            target.foreign = true;
        }
    }

    /// Returns whether the last server that responded at an address had a different cluster ID or name.
    pub(crate) fn leads_to_other_cluster(&self, address: &Address) -> bool {
        self.targets.get(address).is_some_and(|target| target.foreign || target.name_problem.is_some())
    }

    /// Returns whether most of the other listed servers belong to another cluster, and none to this one.
    pub(crate) fn is_misplaced(&self, options: &Options) -> bool {
        let foreign = self.listed(options).filter(|target| target.foreign).count();
        foreign * 2 > self.listed(options).count() && !self.listed(options).any(|target| target.own)
    }

    /// Returns whether another member of this cluster has ever responded.
    pub(crate) fn have_met_own(&self) -> bool {
        self.targets.values().any(|target| target.own)
    }

    /// Returns whether each of the other listed servers has either responded or proved unreachable.
    pub(crate) fn were_all_asked(&self, options: &Options) -> bool {
        self.listed(options).all(|target| target.asked)
    }

    /// Returns the addresses of the other listed servers that currently have no completed handshake. Omits
    /// addresses that lead to a cluster with a different name.
    pub(crate) fn not_connected<'a>(&'a self, options: &'a Options) -> impl Iterator<Item = &'a Address> {
        let listed = options.bootstrap.iter().chain(&options.join);
        let is_missing =
            |target: &Target| target.open_since.is_none() && !target.is_this_server && !target.has_other_name;
        listed.filter(move |address| self.targets.get(*address).is_some_and(is_missing))
    }

    /// Returns how many of the other listed servers currently have a completed handshake.
    pub(crate) fn connected(&self, options: &Options) -> usize {
        self.listed(options).filter(|target| target.open_since.is_some()).count()
    }

    /// Returns how many of the other listed servers belonged to `cluster` when they last responded, and
    /// whether any of those is connected now.
    pub(crate) fn presence(&self, cluster: ClusterId, options: &Options) -> (usize, bool) {
        let members = || self.listed(options).filter(|target| target.cluster == Some(cluster));
        (members().count(), members().any(|target| target.open_since.is_some()))
    }

    /// Returns the targets of all listed servers except this one.
    pub(crate) fn listed<'a>(&'a self, options: &'a Options) -> impl Iterator<Item = &'a Target> {
        let is_listed = |address| options.bootstrap.contains(address) || options.join.contains(address);
        let listed = self.targets.iter().filter(move |(address, _)| is_listed(address));
        listed.map(|(_, target)| target).filter(|target| !target.is_this_server)
    }

    /// Returns the addresses at which a server of another cluster responded.
    pub(crate) fn foreign(&self) -> impl Iterator<Item = &Address> {
        self.targets.iter().filter(|(_, target)| target.foreign).map(|(address, _)| address)
    }

    /// Records that the server at an address rejects this one as a member. Returns whether the reason is new.
    pub(crate) fn refused(&mut self, address: &Address, detail: &str) -> bool {
        let Some(target) = self.targets.get_mut(address) else { return false };
        let earlier = target.refused.replace(detail.into());
        earlier.as_deref() != Some(detail)
    }

    /// Returns the addresses of the servers that reject this one as a member, with their reasons.
    pub(crate) fn refusals(&self) -> impl Iterator<Item = (&Address, &str)> {
        self.targets.iter().filter_map(|(address, target)| Some((address, target.refused.as_deref()?)))
    }

    /// Raises an address's backoff to the maximum, because the next handshake would probably be rejected too.
    pub(crate) fn slow_down(&mut self, address: &Address) {
        if let Some(target) = self.targets.get_mut(address) {
            target.backoff = BACKOFF_MAX;
            target.open_since = None;
        }
    }

    /// Records that a dialed connection closed, and schedules the next attempt with exponential backoff and
    /// jitter.
    pub(crate) fn lost(&mut self, now: LocalTime, address: &Address, link: LinkId) {
        let Some(target) = self.targets.get_mut(address).filter(|target| target.link == Some(link)) else {
            return;
        };
        target.link = None;
        target.empty = None;
        target.discovered = None;
        target.has_other_name = false;
        target.asked = true;
        let open_since = target.open_since.take();
        if open_since.is_some_and(|since| now.since(since) >= STABLE) {
            target.backoff = BACKOFF;
        }
        // Choose a random pause between half of the backoff and all of it.
        let half = u64::try_from(target.backoff.as_micros()).unwrap_or(u64::MAX) / 2;
        let pause = Duration::from_micros(half + self.random.next_u64() % (half + 1));
        target.next_dial = Some(now + pause);
        target.backoff = (target.backoff * 2).min(BACKOFF_MAX);
    }

    /// Forgets a closed connection to or from a member. Returns whether it was the incoming connection, which
    /// carried that member's messages.
    pub(crate) fn forget(&mut self, server: ServerId, link: LinkId) -> bool {
        if self.outgoing.get(&server) == Some(&link) {
            self.outgoing.remove(&server);
        }
        if self.incoming.get(&server) == Some(&link) {
            self.incoming.remove(&server);
            return true;
        }
        false
    }

    pub(crate) fn next_dial(&self) -> Option<LocalTime> {
        self.targets.values().filter_map(|target| target.next_dial).min()
    }

    /// Returns an address that is due to be dialed.
    ///
    /// Skips a second address of a member that is already connected, because that member would treat the new
    /// connection as a replacement and close the current one.
    pub(crate) fn take_due(&mut self, now: LocalTime) -> Option<(Address, &mut Target)> {
        let Peers { targets, outgoing, .. } = self;
        targets.iter_mut().find_map(|(address, target)| {
            target.next_dial.take_if(|at| *at <= now)?;
            let is_reached = target.server.is_some_and(|server| outgoing.contains_key(&server));
            let is_needed = target.member || !(is_reached || target.is_only_this_server);
            is_needed.then(|| (address.clone(), target))
        })
    }
}
