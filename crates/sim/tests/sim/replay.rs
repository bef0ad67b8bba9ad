//! Tests that simulations replay deterministically, and what the simulator reports when they don't.

use std::collections::{BTreeSet, HashMap};
use std::time::{Instant, SystemTime};

use atomix_sim::{Simulation, World};
use rand::TryRng;
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::sleep;
use tracing::{Instrument, info, info_span};

use crate::{SECOND, assert_has, counters, report};

/// Runs seed 7 in several processes, and seed 8 in one.
fn assert_replays(scenario: fn(&mut World)) {
    let times = test_sizes::pick(3, 20);
    let runs = Simulation::seeds(std::iter::repeat_n(7, times).chain([8])).run(scenario);
    assert_eq!(runs[0].failure, None);
    let digests: BTreeSet<u64> = runs[..times].iter().map(|run| run.digest).collect();
    println!("{times} processes of seed 7: {digests:x?}; seed 8: {:x}", runs[times].digest);
    assert!(runs[..times].iter().all(|run| *run == runs[0]));
    assert_ne!(runs[0].digest, runs[times].digest);
}

#[test]
fn a_cluster_under_faults_replays() {
    assert_replays(|world| {
        world.cluster(3);
        counters(world, &["alice", "bob"]);
        world.run_with_faults(test_sizes::pick(9, 20) * SECOND);
    });
}

#[test]
#[cfg(all(feature = "libc", target_os = "linux"))]
fn select_hash_maps_clocks_and_blocking_tasks_replay() {
    assert_replays(|world| {
        world.complete("careless", 2 * SECOND, async |_| {
            let begun = Instant::now();
            let random = rand::rngs::SysRng.try_next_u64()?;
            let map = || HashMap::<u8, u8>::from_iter((0..9).zip(0..));
            let blocking = spawn_blocking(move || info!("{:?} {:?}", map(), SystemTime::now()));
            for _ in 0..20 {
                tokio::select! {
                    () = async {} => info!("left"),
                    () = async {} => info!("right"),
                }
                yield_now().await;
                info!(is_finished = blocking.is_finished());
            }
            sleep(SECOND).await;
            assert_eq!(begun.elapsed().as_secs(), 1, "the standard library's clock is virtual");
            info!("{random} {:?} {:?} {:?}", map(), begun.elapsed(), SystemTime::now());
            Ok(blocking.await?)
        });
    });
}

#[test]
fn a_program_that_iterates_a_hash_map_passes_in_each_build() {
    Simulation::seeds(0..1).check(|world| {
        world.complete("alice", SECOND, async |_| {
            info!("{:?}", HashMap::<u8, u8>::from_iter((0..20).zip(0..)));
            Ok(())
        });
    });
}

#[test]
#[cfg(all(feature = "libc", target_os = "linux"))]
fn runs_that_differ_are_reported() {
    let text = report(Simulation::seeds(0..1), |world| {
        world.complete("alice", SECOND, async |_| {
            info!("is process {}", std::process::id());
            Ok(())
        });
    });
    assert_has(&text, &["two runs of seed 0 behaved differently", "alice     is process"]);
}

#[test]
#[cfg(all(feature = "libc", target_os = "linux"))]
fn a_stray_thread_is_named() {
    #[inline(never)]
    fn send_mail() -> std::io::Result<()> {
        std::thread::Builder::new().name("mailer".into()).spawn(|| ())?.join().expect("it ends");
        Ok(())
    }

    let scenario = |world: &mut World| world.complete("alice", SECOND, async |_| Ok(send_mail()?));
    let text = report(Simulation::seeds(0..1), scenario);
    assert_has(
        &text,
        &["alice     FAILED the program starts the thread `mailer`", "send_mail", "allow_threads"],
    );
    Simulation::seeds(0..1).allow_threads().check(scenario);
}

#[test]
fn a_task_that_spins_or_blocks_is_named() {
    let impatient = || Simulation::seeds(0..1).patience(2 * SECOND);
    let text = report(impatient(), |world| {
        world.complete("alice", SECOND, async |_| {
            let polls = async {
                loop {
                    std::thread::sleep(SECOND / 100);
                    yield_now().await;
                }
            };
            Ok(tokio::spawn(polls.instrument(info_span!("poller"))).await?)
        })
    });
    assert_has(&text, &["the task `poller` of `alice` spins or blocks"]);
    let text = report(impatient(), |world| {
        world.complete("bob", SECOND, async |_| {
            let _held = std::io::stdout().lock();
            std::thread::sleep(1_000 * SECOND);
            Ok(())
        });
    });
    assert_has(&text, &["a task of `bob` spins or blocks"]);
}

#[test]
fn one_test_function_runs_several_simulations() {
    let first = Simulation::seeds(0..3).run(|world| atomix_sim::mark(&format!("seed {}", world.seed())));
    assert!(first[2].marks.contains_key("seed 2"));
    for servers in 1..3 {
        let summary = Simulation::seeds(0..2).check(move |world| world.run_for(servers * SECOND));
        assert_eq!(summary.time, 2 * servers * SECOND);
    }
    let text = report(Simulation::seeds(5..6), |_| panic!("the fourth"));
    assert_has(&text, &["the fourth", "ATOMIX_SEED=4:5 cargo test"]);
}

#[test]
fn a_simulation_that_its_child_does_not_reach_says_so() {
    let thread = std::thread::Builder::new().name("no test".into());
    let text = thread.spawn(|| report(Simulation::seeds(0..1), |_| {})).unwrap().join().unwrap();
    assert_has(&text, &["never reached the simulation", "on the test's own thread"]);
    let text = std::thread::spawn(|| report(Simulation::seeds(0..1), |_| {})).join().unwrap();
    assert_has(&text, &["must start on the test's own thread"]);
}
