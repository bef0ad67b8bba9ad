//! Tests that each simulated fault has its documented effect.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use atomix::{HasEffect, SessionId};
use atomix_sim::{Fault, Simulation, World, now};
use test_sizes::pick;
use tokio::time::{Instant, sleep, timeout};

use crate::{SECOND, counters};

fn check(scenario: impl FnOnce(&mut World) + Send) {
    Simulation::seeds(test_sizes::seeds(0..4)).check(scenario);
}

fn count(world: &mut World) -> i64 {
    world.complete("auditor", 30 * SECOND, async |process| {
        Ok(process.atomix().await?.long("/count").await?.get().await?)
    })
}

#[test]
fn drawn_faults_reach_all_kinds_and_the_hard_situations() {
    let kinds = Fault::USUAL.iter().map(|fault| format!("fault: {fault:?}"));
    let situations = [
        "crash between write and sync",
        "partition in one direction",
        "session expired",
        "snapshot installed",
    ];
    let marks = test_sizes::rare(kinds.chain(situations.map(String::from)));
    // Seed 5 draws four kinds within ten seconds.
    Simulation::seeds(pick(5..6, 0..30)).must_reach(marks).check(|world| {
        world.cluster(3);
        counters(world, &["alice", "bob"]);
        world.run_with_faults(pick(10, 20) * SECOND);
        // All faults are over, so the programs go on.
        let before = count(world);
        world.run_for(pick(3, 15) * SECOND);
        assert!(count(world) > before);
    });
}

#[test]
fn a_stall_stops_only_a_part_of_a_process() {
    // Which of them count: a spawned task, the main future by timers, and the main future by blocking jobs.
    for (fault, expected) in
        [(Fault::StallTasks, [false, false, true]), (Fault::StallMain, [true, false, false])]
    {
        check(move |world| {
            let counts = Rc::new(RefCell::new([0; 3]));
            let shared = counts.clone();
            world.processes(["alice"], async move |process| {
                let count = async move |counts: Rc<RefCell<[u32; 3]>>, part: usize| loop {
                    let begun = Instant::now();
                    if part == 2 {
                        process.blocking_job(SECOND / 10).await
                    } else {
                        sleep(SECOND / 10).await
                    }
                    assert!(begun.elapsed() >= SECOND / 11, "the clock stands still");
                    counts.borrow_mut()[part] += 1;
                };
                let of_task = shared.clone();
                tokio::task::spawn_local(async move { count(of_task, 0).await });
                tokio::join!(count(shared.clone(), 1), count(shared.clone(), 2)).0
            });
            let counting = |world: &mut World| {
                counts.take();
                world.run_for(SECOND);
                counts.take().map(|count| count > 0)
            };
            assert_eq!(counting(world), [true; 3]);
            world.inject("alice", fault, SECOND + SECOND / 10);
            assert_eq!(counting(world), expected, "{fault:?}");
            assert_eq!(counting(world), [true; 3]);
        });
    }
}

#[test]
fn pauses_and_drift_change_what_a_process_sees_of_time() {
    let cases = [(Fault::Pause, 9_990..10_030), (Fault::PauseVm, 1_000..1_030), (Fault::Drift, 1_000..1_030)];
    for (fault, seen) in cases {
        check(move |world| {
            let slept = Rc::new(RefCell::new(None));
            let result = slept.clone();
            world.processes(["alice"], async move |_| {
                let begun = Instant::now();
                sleep(SECOND).await;
                *result.borrow_mut() = Some(begun.elapsed());
                Ok(())
            });
            world.run_for(Duration::from_millis(10));
            world.inject("alice", fault, 10 * SECOND);
            world.run_until(20 * SECOND, || slept.borrow().is_some());
            let slept = slept.take().unwrap_or_default().as_millis();
            assert!(seen.contains(&slept), "{fault:?}: {slept} ms");
            let true_time = now().as_millis();
            let is_right =
                if fault == Fault::Drift { true_time.abs_diff(1_010) > 20 } else { true_time >= 10_000 };
            assert!(is_right, "{fault:?}: {true_time} ms");
        });
    }
}

#[test]
fn a_pause_at_a_call_delays_the_effect_after_the_check() {
    check(|world| {
        let database = world.service("database", None);
        let called = database.clone();
        world.inject("database", Fault::PauseAtCall, 8 * SECOND);
        world.complete("alice", 10 * SECOND, async move |_| {
            let checked = now();
            called.call(move |delay| *delay = Some((now() - checked).as_secs())).await;
            Ok(())
        });
        assert_eq!(database.inspect(|delay| *delay), Some(8));
    });
}

#[test]
fn a_crash_leaves_the_session_open_until_its_timeout() {
    check(|world| {
        world.cluster(3);
        world.processes(["alice"], async |process| {
            let _guard = process.atomix().await?.lock("/lock").await?.lock().await?;
            std::future::pending().await
        });
        world.run_for(3 * SECOND);
        world.inject("alice", Fault::Crash, 60 * SECOND);
        world.complete("bob", 30 * SECOND, async |process| {
            drop(process.atomix().await?.lock("/lock").await?.lock().await?);
            Ok(())
        });
        assert!(now() > 6 * SECOND, "a destructor has released the lock");
    });
}

#[test]
fn a_session_ends_and_a_leader_changes_on_request() {
    check(|world| {
        world.cluster(3);
        let sessions = Rc::new(RefCell::new(Vec::<SessionId>::new()));
        let opened = sessions.clone();
        world.processes(["alice"], async move |process| {
            let atomix = process.client().end_with_session().connect(process.servers()).await?;
            let session = atomix.session().await?;
            opened.borrow_mut().push(session.id());
            atomix.states().wait_for(|state| *state == atomix::ClientState::Ended).await?;
            Err("the session has ended".into())
        });
        world.end_session("alice");
        world.run_until(10 * SECOND, || sessions.borrow().len() == 2);
        let old = world.leader();
        assert_ne!(world.change_leader(), old);
        world.run_for(10 * SECOND);
        assert_eq!(sessions.borrow().len(), 2, "a change of the leader ends no session");
    });
}

#[test]
fn a_full_disk_refuses_writes_and_a_slow_one_delays_them() {
    check(|world| {
        world.cluster(1);
        count(world);
        world.inject("server-1", Fault::SlowDisk, 10 * SECOND);
        let begun = now();
        count(world);
        assert!(now() - begun > SECOND / 10, "the disk is not slow");
        world.run_for(10 * SECOND);
        world.inject("server-1", Fault::FullDisk, 60 * SECOND);
        world.complete("alice", 50 * SECOND, async |process| {
            let value = process.atomix().await?.value::<Vec<u8>>("/value").await?;
            for _ in 0..100 {
                match timeout(5 * SECOND, value.set(&vec![7; 1_000])).await {
                    Ok(Ok(_)) => {}
                    Ok(Err(error)) => {
                        assert_eq!(error.effect(), atomix::Effect::NotDone);
                        return Ok(());
                    }
                    Err(_) => return Ok(()),
                }
            }
            panic!("the disk is not full")
        });
        world.run_for(65 * SECOND);
        assert_eq!(count(world), 0);
    });
}

#[test]
fn acknowledged_writes_survive_blackouts_between_write_and_sync() {
    Simulation::seeds(test_sizes::seeds(0..20)).must_reach(["crash between write and sync"]).check(|world| {
        let servers = [1, 3][world.random(0..2) as usize];
        world.cluster(servers);
        let last = Rc::new(RefCell::new(0));
        world.processes(["alice"], async move |process| {
            let count = process.atomix().await?.long("/count").await?;
            loop {
                let value = count.increment_and_get().await?;
                assert!(value > last.replace(value), "an acknowledged write is lost");
                sleep(SECOND / 10).await;
            }
        });
        world.run_with(&[Fault::Blackout], 15 * SECOND);
    });
}

#[test]
fn without_drawn_faults_timers_are_exact() {
    check(|world| {
        world.complete("alice", SECOND, async |_| {
            let begun = Instant::now();
            let millisecond = Duration::from_millis(1);
            assert!(timeout(2 * millisecond, sleep(8 * millisecond)).await.is_err());
            for _ in 0..20 {
                sleep(10 * millisecond).await;
            }
            assert_eq!(begun.elapsed().as_millis(), 202);
            Ok(())
        });
    });
}

#[test]
fn an_isolated_machine_is_cut_off_from_later_machines_too() {
    check(|world| {
        world.cluster(1);
        world.inject("server-1", Fault::Isolate, 8 * SECOND);
        count(world);
        assert!(now() >= 8 * SECOND);
    });
}

#[test]
fn a_session_ends_also_if_its_program_gives_up_first() {
    check(|world| {
        world.cluster(1);
        world.processes(["alice"], async |process| {
            let guard = process.atomix().await?.lock("/lock").await?.lock().await?;
            Ok(guard.run(std::future::pending()).await?)
        });
        world.run_for(SECOND);
        world.end_session("alice");
        assert!(now() < 10 * SECOND);
    });
}

#[test]
fn a_power_cut_keeps_a_crashed_machine_down() {
    check(|world| {
        world.cluster(1);
        count(world);
        world.inject("server-1", Fault::Crash, SECOND);
        world.inject("server-1", Fault::PowerCut, 8 * SECOND);
        count(world);
        assert!(now() >= 8 * SECOND);
    });
}

#[test]
fn a_return_closes_the_session_and_runs_no_further_task() {
    check(|world| {
        world.cluster(1);
        world.complete("alice", SECOND, async |process| {
            let atomix = process.atomix().await?;
            let count = atomix.long("/count").await?;
            std::mem::forget(atomix.lock("/lock").await?.lock().await?);
            tokio::spawn(async move { count.increment_and_get().await });
            Ok(())
        });
        assert_eq!(count(world), 0);
        world.complete("bob", SECOND, async |process| {
            drop(process.atomix().await?.lock("/lock").await?.lock().await?);
            Ok(())
        });
    });
}

#[test]
fn nothing_overtakes_a_paused_call() {
    check(|world| {
        world.cluster(1);
        world.processes(["sink"], async |process| {
            let _listener = process.bind("0.0.0.0:9")?;
            std::future::pending().await
        });
        world.inject("sink", Fault::PauseAtCall, 3 * SECOND);
        world.processes(["alice"], async |process| {
            let count = process.atomix().await?.long("/count").await?;
            tokio::io::AsyncWriteExt::write_u8(&mut process.dial("sink:9").await?, 1).await?;
            Ok(count.increment_and_get().await.map(drop)?)
        });
        world.run_for(2 * SECOND);
        assert_eq!(count(world), 0);
        world.run_for(2 * SECOND);
        assert_eq!(count(world), 1);
    });
}
