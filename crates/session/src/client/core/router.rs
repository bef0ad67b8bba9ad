//! Chooses the server to try next in the search for the leader (§6.1), and when.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix_protocol::client::Servers;
use atomix_protocol::{Address, ClusterId, Index, LocalTime, limits};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use super::reach::Reach;

/// Maximum pause before the first attempt after the link to a leader is lost. It spreads the attempts of many
/// clients.
const SPREAD: Duration = Duration::from_millis(5);
/// Pause before the second attempt. An election takes about 50 ms, so the first attempts follow each other
/// every 10 to 20 ms.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Maximum pause between two attempts, while servers answer quickly.
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// Time from the dial to the answer above which a server counts as overloaded.
const SLOW_ANSWER: Duration = Duration::from_millis(500);

/// Initial timeout of an attempt. A frozen process still accepts connections, so only a timeout detects
/// it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(250);
/// An attempt may take this many times as long as the slowest one before it, up to [`MAX_ADAPTIVE_TIMEOUT`].
/// After a change of leader, all clients connect at once. If they gave up, each would queue again, and cost
/// its server another connection.
const TIMEOUT_FACTOR: u32 = 4;
const MAX_ADAPTIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Tries the known servers in turn, but first those that a server has named as leader. Pauses grow until a
/// leader confirms a keep-alive.
#[derive(Debug)]
pub(super) struct Router {
    /// Addresses that the cluster has reported, then the other ones that the user configured.
    servers: Vec<Address>,
    /// Addresses that the user configured.
    named: Vec<Address>,
    /// Number of addresses that the cluster has reported.
    reported: usize,
    /// Index of the configuration with those addresses.
    configuration: Index,
    /// Position of the next server in turn.
    cursor: usize,
    hint: Option<Address>,
    /// Whether the client follows the next hint without a pause. Only one hint per search: two servers that
    /// name each other must not cause a busy loop.
    free_hint: bool,
    /// A server that did not respond, and the number of picks that still pass over it. So a frozen leader is
    /// not tried first, even while other servers still name it.
    avoided: Option<(Address, usize)>,
    /// Attempts since a leader last confirmed a keep-alive.
    failures: u32,
    /// Maximum time for which one of them has waited for a server that had accepted the connection.
    slowest: Duration,
    /// The leader whose closed link has started this search, or whose successor a server has named.
    lost_leader: Option<Address>,
    /// The leader that the client has left, until a server names another one.
    left_leader: Option<Address>,
    /// Servers that have reported another cluster since then, in their last answer.
    foreign: BTreeSet<Address>,
    /// Cluster of the last server that has accepted the client.
    cluster: Option<ClusterId>,
    pub(super) reach: Reach,
    /// Position of the next reported server for a side link.
    side_link_cursor: usize,
    random: Xoshiro256PlusPlus,
}

impl Router {
    pub(super) fn new(servers: Vec<Address>, seed: u64) -> Self {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        // Clients begin at different servers.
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
            cluster: None,
            reach: Reach::default(),
            side_link_cursor: cursor,
            random,
        }
    }

    /// Takes the cluster's current addresses. Configured addresses that are not among them are tried only
    /// after all reported ones have failed, because they may be obsolete.
    pub(super) fn learn(&mut self, told: Servers) {
        let Servers { configuration, mut addresses } = told;
        addresses.truncate(limits::MEMBERS);
        // A server that lags behind reports an older configuration.
        // Of the same one, an earlier server may have omitted addresses that led to another cluster then.
        let is_outdated = (configuration, addresses.len()) <= (self.configuration, self.reported);
        if addresses.is_empty() || is_outdated {
            return;
        }
        self.reported = addresses.len();
        self.configuration = configuration;
        let others = self.named.iter().filter(|server| !addresses.contains(server));
        self.servers = addresses.iter().chain(others).cloned().collect();
    }

    /// Returns the reported addresses, then those that only the user has configured.
    pub(super) fn servers(&self) -> &[Address] {
        &self.servers
    }

    /// Returns how many servers take turns now.
    fn rotation_len(&self) -> usize {
        // The reported servers get two rounds of their own.
        let failures = usize::try_from(self.failures).unwrap_or(usize::MAX);
        if failures < 2 * self.reported { self.reported } else { self.servers.len() }
    }

    /// Returns the server to try next. `None` if no server is known.
    pub(super) fn pick(&mut self) -> Option<Address> {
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

    /// Returns the next address in turn of those that may answer a client that is outside.
    fn next_entry_point(&mut self) -> Option<Address> {
        let count = self.servers.len();
        let mut places = (0..count).map(|step| (self.cursor + step) % count);
        let place = places.find(|place| self.reach.is_entry_point(&self.servers[*place], self.reported()))?;
        self.cursor = place + 1;
        Some(self.servers[place].clone())
    }

    /// Returns the reported address that a side link tries next. Those that were never tried come first.
    /// Unless the side link looks for the leader, it passes over those that have answered.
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

    /// Returns whether a reported address was never tried.
    pub(super) fn has_untried(&self) -> bool {
        self.reported().iter().any(|server| !self.reach.was_tried(server))
    }

    /// As [`Reach::is_outside`].
    pub(super) fn is_outside(&self) -> bool {
        self.reach.is_outside(self.reported())
    }

    /// As [`Reach::needs_relay`].
    pub(super) fn needs_relay(&self, leader: Option<&Address>) -> bool {
        self.reach.needs_relay(leader, self.reported())
    }

    /// As [`Reach::found`].
    pub(super) fn found_at(&mut self, server: &Address, is_relayed: bool) {
        self.reach.found(server, is_relayed, &self.servers[..self.reported]);
    }

    /// Notes that the server at an address has accepted the client.
    pub(super) fn answered(&mut self, server: &Address, cluster: Option<ClusterId>, relays: bool) {
        self.cluster = cluster.or(self.cluster);
        self.foreign.remove(server);
        self.reach.answered(server, relays);
    }

    /// Returns the cluster that has named an address. `None` if the user has configured it.
    pub(super) fn cluster_at(&self, server: &Address) -> Option<ClusterId> {
        self.cluster.filter(|_| !self.named.contains(server))
    }

    /// Passes over `server` until the others have been tried, because it did not respond.
    pub(super) fn avoid(&mut self, server: Address) {
        self.avoided = Some((server, self.rotation_len()));
    }

    /// Notes that the link to the leader has closed. That server has most likely ended, and the first other
    /// voter then campaigns first. So the search begins there, with `failover_timeout` for each step.
    pub(super) fn lose_leader(&mut self, leader: &Address, failover_timeout: Duration) {
        if self.reported().contains(leader)
            && let Some(successor) = self.reported().iter().position(|server| server != leader)
        {
            self.cursor = successor;
            self.lost_leader = Some(leader.clone());
            self.waited(failover_timeout / TIMEOUT_FACTOR);
        }
    }

    /// Notes that the leader has fallen silent or stepped down. Other servers may be gone too, so timeouts stay
    /// short until a server names a successor.
    pub(super) fn leave_leader(&mut self, leader: &Address) {
        self.left_leader = Some(leader.clone()).filter(|leader| self.reported().contains(leader));
    }

    /// Notes the leader that a server has named. All clients hurry to a new leader, so it gets an attempt with
    /// `failover_timeout`, even if a shorter one has failed. A relay would only add to its load.
    pub(super) fn heard_of(&mut self, leader: Option<&Address>, failover_timeout: Duration) {
        self.reach.heard_of(leader);
        if let Some(leader) = leader
            && let Some(left) = self.left_leader.take_if(|left| left != leader)
        {
            // A leader often hands over because it stops, and a pod's address vanishes with it.
            self.lost_leader = Some(left);
            self.avoided.take_if(|(avoided, _)| avoided == leader);
            self.reach.retry_leader();
            self.waited(failover_timeout / TIMEOUT_FACTOR);
        }
    }

    /// Notes that a leader has announced itself on a spare, which ends the search.
    pub(super) fn announced(&mut self, leader: &Address, failover_timeout: Duration) {
        self.heard_of(Some(leader), failover_timeout);
        self.hint = None;
    }

    /// Notes that the leader which the client had left has answered after this `silence`. That ends the search.
    /// The leader may freeze next, so its silence extends the timeout only up to `max_timeout`.
    pub(super) fn resumed(&mut self, leader: &Address, silence: Duration, max_timeout: Duration) {
        self.avoided.take_if(|(avoided, _)| avoided == leader);
        self.hint = None;
        self.waited(silence.min(max_timeout / TIMEOUT_FACTOR));
    }

    /// Returns the leader that a server has named, until the client has tried it.
    pub(super) fn hint(&self) -> Option<&Address> {
        self.hint.as_ref()
    }

    /// Resets the search after a leader has confirmed a keep-alive, and so has shown that a quorum follows
    /// it.
    pub(super) fn found(&mut self) {
        self.failures = 0;
        self.slowest = Duration::ZERO;
        self.lost_leader = None;
        self.left_leader = None;
        self.free_hint = true;
        self.foreign.clear();
    }

    /// Notes a failed attempt or a lost link. Returns when to try next.
    pub(super) fn failed(&mut self, now: LocalTime) -> LocalTime {
        let pause = self.pause();
        self.failures = self.failures.saturating_add(1);
        now + pause
    }

    /// Returns a further pause after a server has needed `answer_time` to turn the client away. A slow answer
    /// means overload, which quick retries would keep up. A client that knows where the leader is goes on.
    pub(super) fn backoff(&mut self, answer_time: Duration, longest: Duration) -> Duration {
        match answer_time.checked_sub(SLOW_ANSWER) {
            Some(excess) if self.hint.is_none() => self.up_to(longest.min(2 * excess)),
            _ => Duration::ZERO,
        }
    }

    /// Notes that the tried server is not the leader. Returns when to try next.
    pub(super) fn redirected(&mut self, now: LocalTime, leader: Option<Address>) -> LocalTime {
        let named = leader.is_some();
        self.hint = leader;
        if named && self.free_hint {
            self.free_hint = false;
            return now;
        }
        self.failed(now)
    }

    /// Notes that `server` belongs to another cluster. Returns whether this holds for most servers, which
    /// means that the cluster is lost. A single one may have been moved or mistyped.
    pub(super) fn is_lost(&mut self, server: &Address) -> bool {
        self.foreign.insert(server.clone());
        self.reach.met_foreign(server);
        if self.reach.knows_only_alias(self.reported()) {
            // The reported addresses may never have led to the cluster from here.
            return false;
        }
        // Only current addresses count. Former addresses of the cluster may belong to any other server now.
        let current = if self.reported > 0 { &self.servers[..self.reported] } else { &self.servers[..] };
        let foreign = current.iter().filter(|server| self.foreign.contains(server)).count();
        foreign * 2 > current.len()
    }

    /// Notes how long an attempt has waited for a server that may be busy.
    pub(super) fn waited(&mut self, time: Duration) {
        self.slowest = self.slowest.max(time);
    }

    /// Returns the time that a server may take because earlier attempts were slow.
    pub(super) fn adaptive_timeout(&self) -> Duration {
        self.slowest.saturating_mul(TIMEOUT_FACTOR).min(MAX_ADAPTIVE_TIMEOUT)
    }

    /// Returns the timeout of each step of an attempt.
    pub(super) fn attempt_timeout(&self) -> Duration {
        self.least_timeout().max(self.adaptive_timeout())
    }

    /// Returns the timeout of the first step. The machine of a lost leader may be gone.
    pub(super) fn dial_timeout(&self, server: &Address) -> Duration {
        if self.lost_leader.as_ref() == Some(server) { self.least_timeout() } else { self.attempt_timeout() }
    }

    /// Returns a time that grows each time all servers have been tried.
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
        // Reduced by up to a quarter, so that the attempts of many clients spread.
        pause - self.up_to(pause / 4)
    }

    /// Draws a time.
    pub(super) fn up_to(&mut self, longest: Duration) -> Duration {
        let micros = u64::try_from(longest.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.random.next_u64() % micros.saturating_add(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn router() -> Router {
        Router::new(["a", "b", "c"].map(Address::from).to_vec(), 1)
    }

    #[test]
    fn servers_are_tried_in_turn_and_hints_first() {
        let mut router = router();
        let turn: Vec<_> = (0..4).filter_map(|_| router.pick()).collect();
        assert_eq!(turn[0], turn[3]);
        assert_eq!(BTreeSet::from_iter(turn).len(), 3);
        router.redirected(LocalTime::ZERO, Some("d".into()));
        assert_eq!(router.pick(), Some("d".into()));
        assert_ne!(router.pick(), Some("d".into()));
        assert_eq!(Router::new(Vec::new(), 1).pick(), None);
    }

    /// Found by a test of the binary: after a rolling replacement, clients searched for the next leader only
    /// at former addresses.
    #[test]
    fn where_the_cluster_is_now_is_looked_at_first() {
        let picks = |router: &mut Router, count: usize| -> BTreeSet<String> {
            (0..count).filter_map(|_| router.pick()).map(|server| server.to_string()).collect()
        };
        let told = |index, servers: &[&str]| Servers {
            configuration: Index(index),
            addresses: servers.iter().map(|server| Address::from(*server)).collect(),
        };
        let mut router = router();
        router.learn(told(7, &["c", "d", "e"]));
        assert_eq!(picks(&mut router, 9), ["c", "d", "e"].map(String::from).into());
        router.learn(told(5, &["x"]));
        router.learn(told(8, &[]));
        assert_eq!(picks(&mut router, 9), ["c", "d", "e"].map(String::from).into(), "old, or empty");
        router.learn(told(9, &["e", "f"]));
        assert_eq!(picks(&mut router, 9), ["e", "f"].map(String::from).into());
        // After all reported addresses have failed, the configured ones are retried.
        for _ in 0..4 {
            let _ = router.failed(LocalTime::ZERO);
        }
        assert_eq!(picks(&mut router, 9), ["a", "b", "c", "e", "f"].map(String::from).into());
        router.found();
        assert_eq!(picks(&mut router, 9), ["e", "f"].map(String::from).into());
    }

    #[test]
    fn a_silent_server_is_tried_last_also_when_named() {
        let mut router = router();
        let silent = router.pick().expect("there are servers");
        router.avoid(silent.clone());
        router.redirected(LocalTime::ZERO, Some(silent.clone()));
        let picks: Vec<_> = (0..6).filter_map(|_| router.pick()).collect();
        assert!(!picks[..3].contains(&silent), "{silent} in {picks:?}");
        assert!(picks[3..].contains(&silent), "{silent} in {picks:?}");
        let mut alone = Router::new(vec!["a".into()], 1);
        alone.avoid("a".into());
        assert_eq!(alone.pick(), Some("a".into()));
    }

    #[test]
    fn the_search_begins_at_the_voter_that_campaigns_first() {
        let mut router = router();
        router.learn(Servers { configuration: Index(1), addresses: router.servers().to_vec() });
        for (lost, successor) in [("a", "b"), ("c", "a"), ("b", "a")] {
            router.lose_leader(&lost.into(), 4 * ATTEMPT_TIMEOUT);
            assert_eq!(router.pick(), Some(successor.into()));
        }
        assert_eq!(
            ["a", "b"].map(|server| router.dial_timeout(&server.into())),
            [4 * ATTEMPT_TIMEOUT, ATTEMPT_TIMEOUT]
        );
    }

    #[test]
    fn only_the_successor_of_a_leader_that_has_handed_over_gets_a_long_dial() {
        let mut router = router();
        router.learn(Servers { configuration: Index(1), addresses: router.servers().to_vec() });
        router.leave_leader(&"a".into());
        router.heard_of(Some(&"b".into()), 4 * ATTEMPT_TIMEOUT);
        assert_eq!(
            ["a", "b"].map(|server| router.dial_timeout(&server.into())),
            [ATTEMPT_TIMEOUT, 4 * ATTEMPT_TIMEOUT]
        );
    }

    #[test]
    fn a_server_that_has_accepted_the_client_again_is_no_longer_foreign() {
        let mut router = router();
        assert!(!router.is_lost(&"a".into()));
        router.answered(&"a".into(), None, false);
        assert!(!router.is_lost(&"b".into()));
        assert!(router.is_lost(&"c".into()));
    }

    #[test]
    fn one_hint_is_free_and_the_next_are_not() {
        let mut router = router();
        assert_eq!(router.redirected(LocalTime::ZERO, Some("a".into())), LocalTime::ZERO);
        assert!(router.redirected(LocalTime::ZERO, Some("b".into())).since(LocalTime::ZERO) <= SPREAD);
        assert!(
            router.redirected(LocalTime::ZERO, Some("a".into())).since(LocalTime::ZERO) >= FIRST_PAUSE / 2
        );
        router.found();
        assert_eq!(router.redirected(LocalTime::ZERO, Some("b".into())), LocalTime::ZERO);
    }

    #[test]
    fn pauses_begin_short_and_grow_to_their_bound() {
        let mut router = router();
        let pauses: Vec<_> = (0..40).map(|_| router.failed(LocalTime::ZERO).since(LocalTime::ZERO)).collect();
        assert!(pauses[0] <= SPREAD, "{pauses:?}");
        assert!(pauses[1] <= FIRST_PAUSE && pauses[1] >= FIRST_PAUSE * 3 / 4);
        assert!(pauses[..5].iter().sum::<Duration>() < Duration::from_millis(75), "{pauses:?}");
        assert!(pauses[20..].iter().all(|pause| *pause <= MAX_PAUSE && *pause >= MAX_PAUSE * 3 / 4));
    }

    #[test]
    fn only_a_slow_answer_without_a_leader_adds_a_pause() {
        let mut router = router();
        let longest = Duration::from_secs(2);
        assert_eq!(router.backoff(SLOW_ANSWER, longest), Duration::ZERO);
        let pauses = Vec::from_iter((0..50).map(|_| router.backoff(10 * longest, longest)));
        assert!(pauses.iter().all(|pause| *pause <= longest), "{pauses:?}");
        assert!(pauses.iter().min() < Some(&(longest / 4)) && pauses.iter().max() > Some(&(longest / 2)));
        router.redirected(LocalTime::ZERO, Some("a".into()));
        assert_eq!(router.backoff(10 * longest, longest), Duration::ZERO);
    }

    #[test]
    fn the_attempt_timeout_grows_with_each_round_in_vain() {
        let mut router = router();
        for expected in [1, 1, 1, 2, 2, 2, 4] {
            assert_eq!(router.attempt_timeout(), ATTEMPT_TIMEOUT * expected);
            router.failed(LocalTime::ZERO);
        }
    }

    #[test]
    fn one_foreign_server_is_not_the_cluster() {
        let mut router = router();
        assert!(!router.is_lost(&"a".into()));
        assert!(!router.is_lost(&"a".into()));
        assert!(router.is_lost(&"b".into()));
        router.found();
        assert!(!router.is_lost(&"b".into()));
    }

    /// Found by a test of the binary: another cluster at former addresses of this one ended the session.
    #[test]
    fn another_cluster_where_this_one_was_before_is_not_it() {
        let mut router = router();
        let addresses = ["d", "e", "f"].map(Address::from).to_vec();
        router.learn(Servers { configuration: Index(7), addresses });
        assert!(["a", "b", "c"].into_iter().all(|former| !router.is_lost(&former.into())));
        assert!(!router.is_lost(&"d".into()) && router.is_lost(&"e".into()));
    }
}
