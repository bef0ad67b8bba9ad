//! Tests the client's background tasks, which react to clock jumps and recover lost sessions.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::Rc;

use atomix::{Atomix, ClientState};
use atomix_sim::{Fault, Process, Result, World};

use crate::drivers::{SECOND, script};

/// Runs `setup` on the machine `alice`, which then rests. Returns its result, for the script to look at.
fn start<T: 'static>(world: &mut World, setup: impl AsyncFn(Process) -> Result<T> + 'static) -> T {
    let result = Rc::new(RefCell::new(None));
    let shared = result.clone();
    world.processes(["alice"], async move |process| {
        let value = setup(process).await?;
        shared.replace(Some(value));
        pending().await
    });
    world.run_until(10 * SECOND, || result.borrow().is_some());
    result.take().expect("the setup has ended")
}

async fn recovering(process: Process) -> Result<Atomix> {
    Ok(process.atomix().await?)
}

fn is_connected(atomix: &Atomix) -> bool {
    matches!(*atomix.states().borrow(), ClientState::Connected { .. })
}

#[test]
fn a_guard_ends_when_its_client_learns_of_a_clock_jump() {
    script(|world| {
        world.cluster(1);
        let guard =
            start(world, async |process| Ok(process.atomix().await?.lock("/lock").await?.lock().await?));
        // No server can tell the client that its session has expired.
        world.inject("alice", Fault::Isolate, 20 * SECOND);
        world.inject("alice", Fault::PauseVm, 10 * SECOND);
        // The simulator corrects the wall clock a second after the pause.
        world.run_for(11 * SECOND + SECOND / 10);
        assert!(guard.valid_for().is_zero(), "a guard is valid after its session has expired");
    });
}

#[test]
fn the_next_session_waits_for_all_guards_of_the_last() {
    script(|world| {
        world.cluster(1);
        let (atomix, guards) = start(world, async |process| {
            let atomix = recovering(process).await?;
            let guards = [atomix.lock("/a").await?.lock().await?, atomix.lock("/b").await?.lock().await?];
            Ok((atomix, guards))
        });
        world.end_session("alice");
        for guard in guards {
            world.run_for(8 * SECOND);
            assert!(
                !is_connected(&atomix),
                "a session opens while the program holds a guard of the last one"
            );
            drop(guard);
        }
        world.run_until(10 * SECOND, || is_connected(&atomix));
    });
}

#[test]
fn recovery_stays_prompt_after_many_short_sessions() {
    script(|world| {
        atomix_programs::coarse_if_small(world);
        world.cluster(1);
        let atomix = start(world, recovering);
        for _ in 0..8 {
            world.end_session("alice");
            // The client needs some seconds to learn of the end, and pauses for at most five.
            world.run_for(10 * SECOND);
            assert!(is_connected(&atomix), "the client waits too long for its next session");
        }
    });
}

#[test]
fn a_replica_keeps_its_client_while_that_recovers() {
    script(|world| {
        let is_waiting = Rc::new(Cell::new(false));
        let shared = is_waiting.clone();
        world.replicas(["alice", "bob", "carol"], async move |process| {
            let replica = process.replica().bootstrap(process.servers()).await?;
            replica.ready().await?;
            if process.name() != "alice" {
                return pending().await;
            }
            let guard = replica.atomix().lock("/lock").await?.lock().await?;
            let mut states = replica.atomix().states();
            shared.set(true);
            states.wait_for(|state| matches!(state, ClientState::Recovering { .. })).await?;
            // A second client would open a session although the program still holds the guard.
            let state = *replica.atomix().states().borrow();
            assert_eq!(state, ClientState::Recovering { guards: 1 }, "the replica has replaced its client");
            drop(guard);
            replica.ready().await?;
            shared.set(false);
            pending().await
        });
        world.run_until(10 * SECOND, || is_waiting.get());
        world.end_session("alice");
        world.run_until(30 * SECOND, || !is_waiting.get());
    });
}
