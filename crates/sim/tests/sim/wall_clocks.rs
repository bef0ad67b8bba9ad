//! Tests that each simulated machine has an independent wall clock.
#![cfg(all(feature = "libc", target_os = "linux"))]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use atomix_sim::{Fault, Simulation, World, now};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::{SECOND, assert_has, report};

/// Returns the whole seconds by which a reading is ahead of the virtual time, which begins at 2027-01-15
/// 08:00:01 UTC.
fn lead(shown: SystemTime) -> i64 {
    let shown = shown.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
    (shown - 1_800_000_001.0 - now().as_secs_f64()).round() as i64
}

#[test]
fn a_wall_clock_jumps_alone_and_survives_restarts() {
    Simulation::seeds(0..4).check(|world| {
        let leads = Rc::new(RefCell::new(BTreeMap::new()));
        let seen = leads.clone();
        world.set_wall_clock_ahead("alice", 90 * SECOND);
        world.processes(["alice", "bob", "carol"], async move |process| {
            loop {
                let ahead = lead(SystemTime::now());
                assert_eq!(lead(spawn_blocking(SystemTime::now).await?), ahead);
                seen.borrow_mut().insert(process.name(), ahead);
                let begun = Instant::now();
                sleep(SECOND / 2).await;
                assert!(begun.elapsed() < SECOND, "the monotonic clock does not jump");
            }
        });
        world.set_wall_clock_behind("bob", 3_600 * SECOND);
        let observe = |world: &mut World| {
            leads.take();
            world.run_for(SECOND * 9 / 4);
            assert_eq!(lead(SystemTime::now()), 0, "the test itself has the virtual time");
            leads.take().into_values().collect::<Vec<_>>()
        };
        assert_eq!(observe(world), [90, -3_600, 0]);

        world.set_wall_clock_behind("alice", 5 * SECOND);
        world.set_wall_clock_ahead("bob", Duration::ZERO);
        world.set_wall_clock_ahead("carol", 7 * SECOND);
        assert_eq!(observe(world), [-5, 0, 7]);

        world.inject("alice", Fault::Crash, SECOND);
        world.inject("carol", Fault::PowerCut, SECOND);
        assert_eq!(observe(world), [-5, 0, 7]);
    });
}

#[test]
fn the_longest_offsets_do_not_overflow() {
    Simulation::seeds(0..1).check(|world| {
        world.set_wall_clock_behind("alice", Duration::MAX);
        assert_eq!(world.complete("alice", SECOND, async |_| Ok(SystemTime::now())), UNIX_EPOCH);
        world.set_wall_clock_ahead("alice", Duration::MAX);
        assert!(lead(world.complete("alice", SECOND, async |_| Ok(SystemTime::now()))) > 1 << 39);
    });
}

#[test]
fn the_wall_clock_of_a_misspelt_machine_fails_the_run() {
    let text = report(Simulation::seeds(0..1), |world| {
        world.set_wall_clock_ahead("alcie", SECOND);
        world.complete("alice", SECOND, async |_| Ok(()));
    });
    assert_has(&text, &["the wall clock of `alcie` was set, but there is no machine with that name"]);
}
