//! Tests of the search for the leader.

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
    assert!(router.redirected(LocalTime::ZERO, Some("a".into())).since(LocalTime::ZERO) >= FIRST_PAUSE / 2);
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

fn report(router: &mut Router, configuration: u64, addresses: &[&str]) {
    let addresses = addresses.iter().copied().map(Address::from).collect();
    router.learn(Servers { configuration: Index(configuration), addresses });
}

/// Searches while `foreign` lead to another cluster and all other addresses are dead. Returns the addresses
/// that the router tried before it gave up the cluster, or `None` if it keeps searching.
fn search_until_lost(router: &mut Router, foreign: &[&str]) -> Option<BTreeSet<String>> {
    let mut tried = BTreeSet::new();
    for _ in 0..30 {
        let server = router.pick()?;
        tried.insert(server.to_string());
        if foreign.contains(&server.as_str()) && router.is_lost(&server) {
            return Some(tried);
        }
        router.failed(LocalTime::ZERO);
    }
    None
}

#[test]
fn servers_that_reported_only_themselves_all_count() {
    let mut router = router();
    report(&mut router, 7, &["a"]);
    report(&mut router, 7, &["b"]);
    assert_eq!(search_until_lost(&mut router, &["a"]), None);
    assert!(search_until_lost(&mut router, &["a", "b"]).is_some());
}

#[test]
fn a_cluster_that_shrank_to_one_server_is_lost_with_that_server() {
    let mut router = router();
    report(&mut router, 7, &["a"]);
    report(&mut router, 7, &["b"]);
    report(&mut router, 9, &["a"]);
    // Neither a lagging server nor a repetition adds a member.
    report(&mut router, 7, &["a", "b", "c"]);
    report(&mut router, 7, &["b"]);
    report(&mut router, 9, &["a"]);
    assert!(search_until_lost(&mut router, &["a"]).is_some());
}

#[test]
fn a_longer_list_gains_no_member_from_a_move() {
    let mut router = router();
    report(&mut router, 7, &["d", "e", "f"]);
    report(&mut router, 7, &["moved", "e", "f"]);
    assert_eq!(search_until_lost(&mut router, &["e"]), None);
    assert!(search_until_lost(&mut router, &["e", "f"]).is_some());
}

#[test]
fn the_next_session_tries_dead_addresses_but_does_not_count_them() {
    let mut first = router();
    report(&mut first, 7, &["a"]);
    let mut next = router();
    next.begin_with(first.whereabouts());
    assert_eq!(search_until_lost(&mut next, &["a"]), Some(["a", "b", "c"].map(String::from).into()));
}

#[test]
fn the_next_session_remembers_that_only_an_alias_led_to_the_cluster() {
    let mut first = router();
    first.answered(&"a".into(), None, true);
    report(&mut first, 7, &["inside"]);
    let mut next = router();
    next.begin_with(first.whereabouts());
    assert_eq!(search_until_lost(&mut next, &["inside"]), None);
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
