//! Decides which server to try next in the search for the leader (§6.1), when to try it, and how long to wait
//! for it.
//!
//! The client knows two kinds of addresses. *Configured* addresses come from the application, and *reported*
//! addresses are those of the current members, as sent by a server. A *hint* is the address to try next after
//! a server named the leader. A search lasts until a leader confirms a keep-alive.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix_protocol::client::Servers;
use atomix_protocol::{Address, ClusterId, Index, LocalTime, limits};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use super::reach::Reach;

/// The maximum random pause before the first attempt after the connection to the leader is lost. It keeps
/// clients from all reconnecting at the same instant.
const SPREAD: Duration = Duration::from_millis(5);
/// The pause before the second attempt. An election takes about 50 ms, so the first few attempts are only 10
/// to 20 ms apart.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// The maximum pause between two attempts, not counting the extra backoff for overloaded servers.
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// A server that takes longer than this to turn the client away, counting from the dial, is considered
/// overloaded.
const SLOW_ANSWER: Duration = Duration::from_millis(500);

/// The initial timeout for each step of an attempt. A frozen process still accepts connections, so only a
/// timeout can detect it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(250);
/// An attempt may take this many times as long as the slowest earlier one, up to [`MAX_ADAPTIVE_TIMEOUT`].
///
/// All clients connect at the same time after a leader change. A client that timed out too early would have
/// to queue again, and would cost the server another connection.
const TIMEOUT_FACTOR: u32 = 4;
const MAX_ADAPTIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// What a session learned about where its cluster is. The client's next session starts from this knowledge.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Whereabouts {
    /// The addresses of the cluster's members.
    pub members: Vec<Address>,
    /// The address through which the client reached the cluster, if it never reached a member's own address.
    pub alias: Option<Address>,
}

/// The state of the search for the leader.
///
/// The router rotates through the known servers, but follows hints first. The pause between attempts grows
/// until a leader confirms a keep-alive.
#[derive(Debug)]
pub(super) struct Router {
    /// The member addresses that the cluster reported, followed by any other addresses that the application
    /// configured.
    servers: Vec<Address>,
    /// The configured addresses.
    named: Vec<Address>,
    /// The number of reported addresses at the start of `servers`.
    reported: usize,
    /// The log index of the cluster configuration that the reported addresses came from.
    configuration: Index,
    /// The position in `servers` of the next server in the rotation.
    cursor: usize,
    hint: Option<Address>,
    /// Whether the client may follow the next redirect without pausing. This is allowed only once per search,
    /// so that two servers that redirect to each other can't cause a busy loop.
    free_hint: bool,
    /// An unresponsive server, and how many more calls to `pick` will skip it. This keeps the client from
    /// going straight back to a frozen leader while other servers still redirect to it.
    avoided: Option<(Address, usize)>,
    /// The number of failed attempts in the current search.
    failures: u32,
    /// The longest time spent waiting for a running server during the current search. The adaptive timeout
    /// is a multiple of this value. After a leader change, the router raises the value in advance, because
    /// the new leader is likely to be busy.
    slowest: Duration,
    /// The former leader, if its connection closed or a server reported a new leader. Its machine may be
    /// gone, so the client doesn't extend the timeout when it connects to this address.
    lost_leader: Option<Address>,
    /// When a leader stops responding or steps down, the client disconnects and records that leader's address
    /// here. Cleared when a server reports a different leader.
    left_leader: Option<Address>,
    /// The addresses whose most recent response in the current search came from a different cluster.
    foreign: BTreeSet<Address>,
    /// The configured addresses that were tried in the current search.
    tried: BTreeSet<Address>,
    /// The cluster of the most recent server that accepted the client's handshake.
    cluster: Option<ClusterId>,
    pub(super) reach: Reach,
    /// The position of the next reported address to try with a side connection.
    side_link_cursor: usize,
    random: Xoshiro256PlusPlus,
}

impl Router {
    pub(super) fn new(servers: Vec<Address>, seed: u64) -> Self {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        // Start at a random server, to spread clients over the cluster.
        let cursor = usize::try_from(random.next_u64() % servers.len().max(1) as u64).unwrap_or(0);
        Router {
            named: servers.clone(),
            servers,
            reported: 0,
            configuration: Index::ZERO,
            cursor,
            hint: None,
            free_hint: true,
            avoided: None,
            failures: 0,
            slowest: Duration::ZERO,
            lost_leader: None,
            left_leader: None,
            foreign: BTreeSet::new(),
            tried: BTreeSet::new(),
            cluster: None,
            reach: Reach::default(),
            side_link_cursor: cursor,
            random,
        }
    }

    /// Records the member addresses that a server reported.
    ///
    /// Configured addresses that aren't among them may be obsolete, so they are tried only after the reported
    /// ones have failed.
    pub(super) fn learn(&mut self, told: Servers) {
        let Servers { configuration, mut addresses } = told;
        addresses.truncate(limits::MEMBERS);
        // A server that has just moved may report only itself (U8), so two servers that each report a
        // different single address have both named a member.
        if let ([known], [other]) = (self.reported(), &addresses[..])
            && known != other
            && configuration == self.configuration
        {
            addresses.insert(0, known.clone());
        }
        // Ignore an older configuration, which a lagging server may report. For the same configuration,
        // accept only a longer list. The previous list may have left out addresses that led to a different
        // cluster at the time.
        let is_outdated = (configuration, addresses.len()) <= (self.configuration, self.reported);
        if addresses.is_empty() || is_outdated {
            return;
        }
        self.reported = addresses.len();
        self.configuration = configuration;
        let others = self.named.iter().filter(|server| !addresses.contains(server));
        self.servers = addresses.iter().chain(others).cloned().collect();
    }

    /// Returns the reported addresses, followed by the remaining configured ones.
    pub(super) fn servers(&self) -> &[Address] {
        &self.servers
    }

    pub(super) fn whereabouts(&self) -> Whereabouts {
        let alias = self.reach.gateway().filter(|_| self.reach.knows_only_alias(self.reported()));
        Whereabouts { members: self.reported().to_vec(), alias: alias.cloned() }
    }

    /// Starts from earlier knowledge, which the first report from a server replaces.
    pub(super) fn begin_with(&mut self, Whereabouts { members, alias }: Whereabouts) {
        self.learn(Servers { configuration: Index::ZERO, addresses: members });
        if let Some(alias) = alias {
            self.reach.answered(&alias, true);
        }
    }

    /// Returns how many of `servers`, counting from the start, are currently in the rotation.
    fn rotation_len(&self) -> usize {
        // Make two passes over the reported addresses before including the configured ones.
        let failures = usize::try_from(self.failures).unwrap_or(usize::MAX);
        if failures < 2 * self.reported { self.reported } else { self.servers.len() }
    }

    /// Returns the server to try next, or `None` if no server is known.
    pub(super) fn pick(&mut self) -> Option<Address> {
        let server = self.choose()?;
        if self.named.contains(&server) {
            self.tried.insert(server.clone());
        }
        Some(server)
    }

    fn choose(&mut self) -> Option<Address> {
        let avoided = self.avoided.take();
        if let Some((server, picks)) = &avoided
            && *picks > 1
        {
            self.avoided = Some((server.clone(), picks - 1));
        }
        let is_avoided = |server: &Address| avoided.as_ref().is_some_and(|(avoided, _)| avoided == server);
        let gateway = self.reach.take_gateway_retry();
        if let Some(first) = self.hint.take().into_iter().chain(gateway).find(|server| !is_avoided(server)) {
            return Some(first);
        }
        if self.is_outside()
            && let Some(next) = self.next_entry_point()
        {
            return if is_avoided(&next) { self.next_entry_point() } else { Some(next) };
        }
        let next = self.next_in_rotation()?;
        if is_avoided(&next) { self.next_in_rotation() } else { Some(next) }
    }

    fn next_in_rotation(&mut self) -> Option<Address> {
        let count = self.rotation_len().max(1);
        let server = self.servers.get(self.cursor % count)?.clone();
        self.cursor = (self.cursor + 1) % count;
        Some(server)
    }

    /// Returns the next address in the rotation that is worth dialing for a client that expects to need a
    /// relay.
    fn next_entry_point(&mut self) -> Option<Address> {
        let count = self.servers.len();
        let mut places = (0..count).map(|step| (self.cursor + step) % count);
        let place = places.find(|place| self.reach.is_entry_point(&self.servers[*place], self.reported()))?;
        self.cursor = place + 1;
        Some(self.servers[place].clone())
    }

    /// Returns the reported address that a side connection should try next, preferring addresses that were
    /// never tried. Addresses that already responded are skipped unless `looks_for_leader` is set.
    pub(super) fn pick_for_side_link(&mut self, looks_for_leader: bool) -> Option<Address> {
        let count = self.reported;
        let places = (0..count).map(|step| (self.side_link_cursor + step) % count);
        let open = places.filter(|place| looks_for_leader || !self.reach.has_answered(&self.servers[*place]));
        let place = open.min_by_key(|place| self.reach.was_tried(&self.servers[*place]))?;
        self.side_link_cursor = place + 1;
        Some(self.servers[place].clone())
    }

    fn reported(&self) -> &[Address] {
        &self.servers[..self.reported]
    }

    /// Returns whether any reported address hasn't been tried yet.
    pub(super) fn has_untried(&self) -> bool {
        self.reported().iter().any(|server| !self.reach.was_tried(server))
    }

    /// See [`Reach::is_outside`].
    pub(super) fn is_outside(&self) -> bool {
        self.reach.is_outside(self.reported())
    }

    /// See [`Reach::needs_relay`].
    pub(super) fn needs_relay(&self, leader: Option<&Address>) -> bool {
        self.reach.needs_relay(leader, self.reported())
    }

    /// See [`Reach::found`].
    pub(super) fn found_at(&mut self, server: &Address, is_relayed: bool) {
        self.reach.found(server, is_relayed, &self.servers[..self.reported]);
    }

    /// Records that `server` accepted the client's handshake. `relays` says whether it offered to act as a
    /// relay.
    pub(super) fn answered(&mut self, server: &Address, cluster: Option<ClusterId>, relays: bool) {
        self.cluster = cluster.or(self.cluster);
        self.foreign.remove(server);
        self.reach.answered(server, relays);
    }

    /// Returns the cluster that `server` should belong to, which is the cluster that reported this address.
    /// Returns `None` for an address that the application configured.
    pub(super) fn cluster_at(&self, server: &Address) -> Option<ClusterId> {
        self.cluster.filter(|_| !self.named.contains(server))
    }

    /// Skips the unresponsive `server` until the other servers have been tried.
    pub(super) fn avoid(&mut self, server: Address) {
        self.avoided = Some((server, self.rotation_len()));
    }

    /// Records that the connection to the leader closed.
    ///
    /// The leader has most likely exited, in which case the first of the other voters is the first to
    /// campaign. The search therefore starts there, and allows `failover_timeout` for each step, up to
    /// `MAX_ADAPTIVE_TIMEOUT`.
    pub(super) fn lose_leader(&mut self, leader: &Address, failover_timeout: Duration) {
        if self.reported().contains(leader)
            && let Some(successor) = self.reported().iter().position(|server| server != leader)
        {
            self.cursor = successor;
            self.lost_leader = Some(leader.clone());
            self.waited(failover_timeout / TIMEOUT_FACTOR);
        }
    }

    /// Records that the leader stopped responding or stepped down. Other servers may be down too, so timeouts
    /// stay short until a server names a successor.
    pub(super) fn leave_leader(&mut self, leader: &Address) {
        self.left_leader = Some(leader.clone()).filter(|leader| self.reported().contains(leader));
    }

    /// Records which leader a server named.
    ///
    /// All clients connect to a new leader at the same time. If the server named a successor to the leader
    /// that the client left, the client therefore dials it directly with `failover_timeout`, even if a
    /// shorter attempt already failed. Using a relay would only add to the new leader's load.
    pub(super) fn heard_of(&mut self, leader: Option<&Address>, failover_timeout: Duration) {
        self.reach.heard_of(leader);
        if let Some(leader) = leader
            && let Some(left) = self.left_leader.take_if(|left| left != leader)
        {
            // A leader often transfers leadership because it is shutting down, and a pod's address disappears
            // with the pod.
            self.lost_leader = Some(left);
            self.avoided.take_if(|(avoided, _)| avoided == leader);
            self.reach.retry_leader();
            self.waited(failover_timeout / TIMEOUT_FACTOR);
        }
    }

    /// Records that a new leader announced itself on a spare connection, and discards any pending redirect.
    pub(super) fn announced(&mut self, leader: &Address, failover_timeout: Duration) {
        self.heard_of(Some(leader), failover_timeout);
        self.hint = None;
    }

    /// Records a late response from a leader that the client had given up on. `silence` is how long the
    /// leader was unresponsive.
    ///
    /// The adaptive timeout grows to reflect that delay, but only up to `max_timeout`, because the leader may
    /// still be about to freeze.
    pub(super) fn resumed(&mut self, leader: &Address, silence: Duration, max_timeout: Duration) {
        self.avoided.take_if(|(avoided, _)| avoided == leader);
        self.hint = None;
        self.waited(silence.min(max_timeout / TIMEOUT_FACTOR));
    }

    /// Returns the leader's address from the latest redirect, unless `pick` has already used it.
    pub(super) fn hint(&self) -> Option<&Address> {
        self.hint.as_ref()
    }

    /// Ends the search. Called when a leader confirms a keep-alive, which proves that a quorum follows it.
    pub(super) fn found(&mut self) {
        self.failures = 0;
        self.slowest = Duration::ZERO;
        self.lost_leader = None;
        self.left_leader = None;
        self.free_hint = true;
        self.foreign.clear();
        self.tried.clear();
    }

    /// Records a failed attempt or a lost connection, and returns when to try again.
    pub(super) fn failed(&mut self, now: LocalTime) -> LocalTime {
        let pause = self.pause();
        self.failures = self.failures.saturating_add(1);
        now + pause
    }

    /// Returns an additional random pause, up to `longest`, after a server took `answer_time` to turn the
    /// client away.
    ///
    /// A slow response indicates overload, which quick retries would prolong. There is no additional pause if
    /// the client has a hint to follow.
    pub(super) fn backoff(&mut self, answer_time: Duration, longest: Duration) -> Duration {
        match answer_time.checked_sub(SLOW_ANSWER) {
            Some(excess) if self.hint.is_none() => self.up_to(longest.min(2 * excess)),
            _ => Duration::ZERO,
        }
    }

    /// Records that the server that was just tried isn't the leader, and returns when to try again.
    pub(super) fn redirected(&mut self, now: LocalTime, leader: Option<Address>) -> LocalTime {
        let named = leader.is_some();
        self.hint = leader;
        if named && self.free_hint {
            self.free_hint = false;
            return now;
        }
        self.failed(now)
    }

    /// Records that `server` belongs to a different cluster.
    ///
    /// Returns `true` if that is now the case for most servers, which means that the client's cluster is
    /// gone. A single such address isn't enough, because it may have been reassigned or mistyped. The client
    /// also tries each configured address first, because the cluster may have moved there.
    pub(super) fn is_lost(&mut self, server: &Address) -> bool {
        self.foreign.insert(server.clone());
        self.reach.met_foreign(server);
        if self.reach.knows_only_alias(self.reported()) {
            // The client has only reached the cluster through an alias, such as a mapped port. The members'
            // own addresses may never have worked from its network, so finding another cluster there proves
            // nothing.
            return false;
        }
        // Count only the cluster's current addresses, because its former ones may now belong to any other
        // server.
        let current = if self.reported > 0 { &self.servers[..self.reported] } else { &self.servers[..] };
        let foreign = current.iter().filter(|server| self.foreign.contains(server)).count();
        let was_tried = |server| self.tried.contains(server) || self.foreign.contains(server);
        foreign * 2 > current.len() && self.servers[current.len()..].iter().all(was_tried)
    }

    /// Records how long an attempt waited for a server that may just be busy.
    pub(super) fn waited(&mut self, time: Duration) {
        self.slowest = self.slowest.max(time);
    }

    /// Returns the adaptive timeout, which is a multiple of the longest wait in the current search.
    pub(super) fn adaptive_timeout(&self) -> Duration {
        self.slowest.saturating_mul(TIMEOUT_FACTOR).min(MAX_ADAPTIVE_TIMEOUT)
    }

    /// Returns the timeout for each step of an attempt.
    pub(super) fn attempt_timeout(&self) -> Duration {
        self.least_timeout().max(self.adaptive_timeout())
    }

    /// Returns the timeout for dialing `server`. A lost leader doesn't get the adaptive timeout, because its
    /// machine may be gone.
    pub(super) fn dial_timeout(&self, server: &Address) -> Duration {
        if self.lost_leader.as_ref() == Some(server) { self.least_timeout() } else { self.attempt_timeout() }
    }

    /// Returns the minimum timeout for each step, which doubles after each of the first six passes over the
    /// servers.
    fn least_timeout(&self) -> Duration {
        let rounds = self.failures / u32::try_from(self.rotation_len().max(1)).unwrap_or(u32::MAX);
        ATTEMPT_TIMEOUT.saturating_mul(1 << rounds.min(6))
    }

    fn pause(&mut self) -> Duration {
        if self.failures == 0 {
            return self.up_to(SPREAD);
        }
        let steps = self.failures.min(32) - 1;
        let pause = (0..steps).fold(FIRST_PAUSE, |pause, _| (pause * 4 / 3).min(MAX_PAUSE));
        // Subtract a random jitter of up to a quarter, to spread out the attempts of different clients.
        pause - self.up_to(pause / 4)
    }

    /// Returns a random duration between zero and `longest`, inclusive.
    pub(super) fn up_to(&mut self, longest: Duration) -> Duration {
        let micros = u64::try_from(longest.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.random.next_u64() % micros.saturating_add(1))
    }
}

#[cfg(test)]
mod tests;
