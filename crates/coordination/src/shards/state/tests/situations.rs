//! Tests of common crash loop scenarios that have too many steps for the exhaustive search (L32).

use super::fleet::Step::{self, Crash, Exit, Join, Wait};
use super::fleet::loads;
use super::server::Rules;
use super::{Search, opening, replay};
use crate::shards::op::Departure::{HandOver, Restart};

/// Takes the steps after release 1 has exited twice next to `healthy` members of release 0. Checks the promises,
/// and returns the shards of each of `names`.
fn after<const N: usize>(healthy: usize, steps: &[Step], names: [usize; N]) -> [usize; N] {
    let history = [&opening(healthy, &[1, 1]), &[Wait { seconds: 11 }][..], steps].concat();
    let mut fleet = replay(Rules::Current, &history);
    let mut search = Search::default();
    search.check(&mut fleet, &history);
    search.assert_no_faults();
    let loads = loads(&fleet.server.shards());
    names.map(|name| loads.get(&name).copied().unwrap_or_default())
}

fn join(name: usize, release: usize) -> Step {
    Join { name, release }
}

fn hand_over(name: usize) -> Step {
    Exit { name, departure: HandOver }
}

#[test]
fn l32_the_share_of_a_loop_shrinks_when_the_service_grows() {
    let steps = [join(4, 1), Wait { seconds: 11 }, hand_over(1), join(5, 0), join(6, 0), join(7, 0)];
    assert_eq!(after(2, &steps, [4]), [2]);
}

#[test]
fn l32_a_fix_does_not_wait_behind_a_waiting_name() {
    assert_eq!(after(2, &[join(4, 1), join(5, 2), hand_over(0)], [1, 4, 5]), [3, 0, 4]);
}

/// The first name is dead, but its session outlasts its original wait.
#[test]
fn l32_a_new_label_and_the_name_that_it_overtakes_have_one_share() {
    let steps = [
        join(4, 1),
        Wait { seconds: 9 },
        Crash { name: 4 },
        join(5, 2),
        hand_over(0),
        Wait { seconds: 2 },
        hand_over(1),
    ];
    assert_eq!(after(2, &steps, [4, 5]), [0, 7]);
}

#[test]
fn l32_replacements_share_the_shards_of_a_crashed_service() {
    let mut steps = vec![join(2, 1), join(3, 1), join(4, 1), Wait { seconds: 11 }];
    steps.extend([2, 3, 4].map(|name| Crash { name }));
    steps.extend([5, 6, 7].into_iter().flat_map(|name| [Wait { seconds: 1 }, join(name, 1)]));
    steps.push(Wait { seconds: 8 });
    let shards = after(0, &steps, [5, 6, 7]);
    assert!(shards.iter().all(|count| (2..=3).contains(count)), "{shards:?}");
}

#[test]
fn l32_a_loop_does_not_take_over_a_clean_rollout() {
    for release in [1, 3] {
        let rollout = [join(5, 2), join(6, 2), join(7, release), Wait { seconds: 100 }, hand_over(0)];
        let [first, second, looping] = after(3, &rollout, [1, 2, 7]);
        assert_eq!(looping, 0, "the loop is preferred");
        let later = [&rollout[..], &[Wait { seconds: 25 }]].concat();
        assert_eq!(after(3, &later, [1, 2, 7]), [first, second, 0], "the deployment wasn't extended");
    }
}

#[test]
fn l32_a_rollback_replaces_the_crashed_name() {
    for exit in [Exit { name: 4, departure: Restart }, Crash { name: 4 }] {
        let steps = [join(4, 1), Wait { seconds: 11 }, hand_over(1), exit, join(5, 0), Wait { seconds: 6 }];
        assert_eq!(after(2, &steps, [4]), [0], "after {exit:?}");
    }
}
