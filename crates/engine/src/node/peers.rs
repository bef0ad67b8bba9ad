//! The other servers: their addresses, the links to them, and when to dial again.

use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::autopilot::Discovery;
use atomix_protocol::{Address, ClusterId, Configuration, Incarnation, LinkId, LocalTime, ServerId};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use crate::options::Options;

/// First pause before dialling again.
const BACKOFF: Duration = Duration::from_millis(10);
/// Maximum pause before dialling again.
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// After a link that was open for this long, the pause is short again.
const STABLE: Duration = Duration::from_secs(1);

/// An address that this server dials.
#[derive(Debug, Default)]
pub(crate) struct Target {
    /// Whether a member should answer there, and not only a listed server.
    pub(crate) member: bool,
    pub(crate) link: Option<LinkId>,
    /// When to dial. `None` while there is a link, and when none is needed any more.
    next_dial: Option<LocalTime>,
    backoff: Duration,
    open_since: Option<LocalTime>,
    /// Whether a dial has ended, with or without an answer.
    asked: bool,
    /// The cluster of the server that last answered there while this server had none.
    cluster: Option<ClusterId>,
    /// Whether a server of another cluster answered there last.
    foreign: bool,
    /// Whether a server of this cluster has ever answered there.
    own: bool,
    /// Why the server there refuses this one as a member.
    refused: Option<String>,
    /// The incarnation of the server there, if it reported on the current link that its directory is empty.
    pub(crate) empty: Option<Incarnation>,
    /// The incarnation and the answer on the current link, if that empty server has started from seeds.
    pub(crate) discovered: Option<(Incarnation, Discovery)>,
    /// The address that the last such server has advertised.
    pub(crate) advertised: Option<Address>,
    /// The configuration that the server there has last reported to this empty one, and when.
    pub(crate) report: Option<(Configuration, LocalTime)>,
    /// Whether the last answer there came from this very server.
    pub(crate) is_this_server: bool,
    /// Whether the address leads to no other server, as each address of the seeds does.
    is_only_this_server: bool,
    /// The member that has last answered there.
    server: Option<ServerId>,
    /// Whether the last dial has found a cluster with another name.
    pub(crate) has_other_name: bool,
    /// Why the name of the server there does not fit.
    pub(crate) name_problem: Option<String>,
    /// The leader's address, if the server there has named it when it refused this one as removed.
    pub(crate) referral: Option<Address>,
}

/// The other servers.
#[derive(Debug)]
pub(crate) struct Peers {
    pub(crate) targets: BTreeMap<Address, Target>,
    /// Links that this server dialled. Its messages leave on them. A server that does not know this one's
    /// address answers on them too.
    pub(crate) outgoing: BTreeMap<ServerId, LinkId>,
    /// Links that the other servers dialled. Their messages arrive on them.
    pub(crate) incoming: BTreeMap<ServerId, LinkId>,
    probes: u64,
    /// Source of the jitter between two dials.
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

    /// Sets the addresses to dial. The value is whether a member should answer there.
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

    /// Returns when the handshake on the current link to an address ended.
    pub(crate) fn open_since(&self, address: &Address) -> Option<LocalTime> {
        self.targets.get(address)?.open_since
    }

    /// Returns whether this server has dialled another one, and is connected to it.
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

    /// Notes a handshake with a server at a dialled address, without a common cluster.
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

    /// Notes that a server of this cluster answered at a dialled address. Returns whether a member is
    /// expected there. An address that is only listed is not dialled again.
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

    /// Notes another name at an address, after its link has closed.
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

    /// Returns whether the last server that has answered at an address had another cluster id or name.
    pub(crate) fn leads_to_other_cluster(&self, address: &Address) -> bool {
        self.targets.get(address).is_some_and(|target| target.foreign || target.name_problem.is_some())
    }

    /// Returns whether most of the other listed servers belong to another cluster, and none to this one.
    pub(crate) fn is_misplaced(&self, options: &Options) -> bool {
        let foreign = self.listed(options).filter(|target| target.foreign).count();
        foreign * 2 > self.listed(options).count() && !self.listed(options).any(|target| target.own)
    }

    /// Returns whether another member of this cluster has ever answered.
    pub(crate) fn have_met_own(&self) -> bool {
        self.targets.values().any(|target| target.own)
    }

    /// Returns whether each of the other listed servers has answered, or was found to be unreachable.
    pub(crate) fn were_all_asked(&self, options: &Options) -> bool {
        self.listed(options).all(|target| target.asked)
    }

    /// Returns the other listed servers with which this one has no completed handshake now.
    pub(crate) fn not_connected<'a>(&'a self, options: &'a Options) -> impl Iterator<Item = &'a Address> {
        let listed = options.bootstrap.iter().chain(&options.join);
        let is_missing =
            |target: &Target| target.open_since.is_none() && !target.is_this_server && !target.has_other_name;
        listed.filter(move |address| self.targets.get(*address).is_some_and(is_missing))
    }

    /// Returns how many of the other listed servers have a completed handshake now.
    pub(crate) fn connected(&self, options: &Options) -> usize {
        self.listed(options).filter(|target| target.open_since.is_some()).count()
    }

    /// Returns how many of the other listed servers belonged to a cluster when they last answered, and
    /// whether one of them is connected now.
    pub(crate) fn presence(&self, cluster: ClusterId, options: &Options) -> (usize, bool) {
        let members = || self.listed(options).filter(|target| target.cluster == Some(cluster));
        (members().count(), members().any(|target| target.open_since.is_some()))
    }

    /// Returns the other servers that are listed.
    pub(crate) fn listed<'a>(&'a self, options: &'a Options) -> impl Iterator<Item = &'a Target> {
        let is_listed = |address| options.bootstrap.contains(address) || options.join.contains(address);
        let listed = self.targets.iter().filter(move |(address, _)| is_listed(address));
        listed.map(|(_, target)| target).filter(|target| !target.is_this_server)
    }

    /// Returns the addresses at which another cluster answers.
    pub(crate) fn foreign(&self) -> impl Iterator<Item = &Address> {
        self.targets.iter().filter(|(_, target)| target.foreign).map(|(address, _)| address)
    }

    /// Notes that the server at an address refuses this one as a member. Returns whether its reason is new.
    pub(crate) fn refused(&mut self, address: &Address, detail: &str) -> bool {
        let Some(target) = self.targets.get_mut(address) else { return false };
        let earlier = target.refused.replace(detail.into());
        earlier.as_deref() != Some(detail)
    }

    /// Returns the addresses whose servers refuse this one as a member, with their reasons.
    pub(crate) fn refusals(&self) -> impl Iterator<Item = (&Address, &str)> {
        self.targets.iter().filter_map(|(address, target)| Some((address, target.refused.as_deref()?)))
    }

    /// Makes the next pause the longest one, since the server there will refuse again.
    pub(crate) fn slow_down(&mut self, address: &Address) {
        if let Some(target) = self.targets.get_mut(address) {
            target.backoff = BACKOFF_MAX;
            target.open_since = None;
        }
    }

    /// Notes that a dialled link has closed. The next attempt comes after a growing pause with jitter.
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
        // The pause lies between half of the backoff and all of it.
        let half = u64::try_from(target.backoff.as_micros()).unwrap_or(u64::MAX) / 2;
        let pause = Duration::from_micros(half + self.random.next_u64() % (half + 1));
        target.next_dial = Some(now + pause);
        target.backoff = (target.backoff * 2).min(BACKOFF_MAX);
    }

    /// Notes that a link to or from a member has closed. Returns whether that member's messages came on it.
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

    /// Returns an address to dial now. It skips the second address of a member that is reached, because the member
    /// would take the new link for a replacement, and close the current one.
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
