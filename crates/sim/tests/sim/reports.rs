//! Tests what makes a simulation fail, and what its failure report contains.

use std::process::Command;

use atomix_sim::{Fault, Simulation, World, mark};
use tokio::time::sleep;

use crate::{SECOND, assert_has, counters, report};

/// Fails if `alice` ever starts again.
fn fragile(world: &mut World) {
    world.cluster(3);
    counters(world, &["bob"]);
    world.processes(["alice"], async |process| {
        tracing::info!(restarts = process.restarts(), "begins\n 9.999 server-1  FAULT \u{1b}[2J");
        assert_eq!(process.restarts(), 0, "alice can't restart");
        std::future::pending().await
    });
    world.run_with(
        &[Fault::Crash, Fault::Pause, Fault::Drift, Fault::Isolate],
        test_sizes::pick(5, 120) * SECOND,
    );
}

#[test]
fn a_failure_is_shrunk_and_short_and_its_command_replays_it() {
    // The second fault of seed 124 is a short crash of `alice`.
    let text = report(Simulation::seeds(test_sizes::pick(124..125, 0..50)), fragile);
    // The replay below runs this test again, and gets no report.
    if !text.contains("replay: ") {
        return;
    }
    let parts = ["with 1 of its", "alice     FAULT crashes", "alice     FAILED", "bob       counts value="];
    assert_has(&text, &parts);
    assert!(text.lines().count() < 35 && !text.contains("role changed"), "{text}");
    assert!(!text.contains('\u{1b}') && !text.contains("\n 9.999"), "{text}");
    let command: Vec<&str> = text.rsplit_once("replay: ").unwrap().1.split(' ').collect();
    let (variable, value) = command[0].split_once('=').unwrap();
    let arguments = command.iter().skip_while(|word| **word != "--").skip(1);
    let output =
        Command::new(std::env::current_exe().unwrap()).args(arguments).env(variable, value).output().unwrap();
    let replayed = String::from_utf8(output.stdout).unwrap();
    let lines = text.lines().filter(|line| line.contains("alice") || line.contains("bob"));
    assert_has(&replayed, &lines.chain(["role changed", "has the digest"]).collect::<Vec<_>>());
}

#[test]
fn a_panic_of_any_task_fails_the_run_unless_it_is_tolerated() {
    let scenario = |world: &mut World| {
        world.complete("alice", 2 * SECOND, async |_| {
            tokio::spawn(async { panic!("in a detached task") });
            sleep(SECOND).await;
            Ok(())
        });
    };
    assert_has(
        &report(Simulation::seeds(0..1), scenario),
        &["alice     FAILED in a detached task", "reports.rs"],
    );
    Simulation::seeds(0..1).check(|world| {
        world.tolerate_panics("detached");
        scenario(world);
    });
}

#[test]
fn a_test_that_shows_nothing_fails() {
    let text = report(Simulation::seeds(0..1), |world| {
        world.cluster(1);
        world.processes(["alice"], async |process| {
            drop(process.atomix().await?.long("").await?);
            Ok(())
        });
        world.run_for(10 * SECOND);
    });
    assert_has(&text, &["alice     FAILED the program returned an error before any fault was injected"]);
    let text = report(Simulation::seeds(0..3).must_reach(["this", "that"]), |_| mark("this"));
    assert_has(&text, &["none of the runs reached `that`;"]);
    assert_has(&report(Simulation::seeds(0..0), |_| {}), &["has no seeds"]);
    let text = report(Simulation::seeds(0..1), |world| world.processes(["alice"], async |_| Ok(())));
    assert_has(&text, &["`alice` never ran"]);
}

#[test]
fn mistakes_of_a_scenario_are_named() {
    type Scenario = fn(&mut World);
    let mistakes: [(Scenario, &str); 9] = [
        (
            |world| world.inject("bob", Fault::Pause, SECOND),
            "there is no machine named `bob`; choose one of server-1",
        ),
        (|world| world.run_with(&[Fault::EndSession], SECOND), "none of the faults [EndSession] applies"),
        (
            |world| {
                world.processes(["bob"], async |_| Ok(()));
                world.inject("bob", Fault::FullDisk, SECOND);
            },
            "`bob`, because it doesn't run a server",
        ),
        (|world| world.cluster(3), "a world can have only one cluster"),
        (|world| _ = world.service("server-1", ()), "two machines are named"),
        (|world| _ = world.service("a:b", ()), "is not a valid machine name"),
        (|world| world.run_until(SECOND, || false), "wasn't met within 1s"),
        (|world| _ = world.change_leader(), "needs a cluster with more than one server"),
        (
            |world| world.complete("alice", SECOND, async |_| std::process::exit(3)),
            "alice     FAILED the program tried to exit",
        ),
    ];
    for (mistake, words) in mistakes {
        let text = report(Simulation::seeds(0..1), move |world| {
            world.cluster(1);
            mistake(world);
        });
        assert_has(&text, &[words]);
    }
    let text = report(Simulation::seeds(0..1), |world| {
        world.complete("alice", SECOND, async |_| {
            drop(tokio::net::TcpListener::bind("127.0.0.1:0").await?);
            Ok(())
        });
    });
    assert_has(&text, &["tried to open a real socket"]);
}

#[test]
fn a_programs_own_panic_hook_and_subscriber_hide_nothing() {
    let text = report(Simulation::seeds(0..1), |world| {
        let _silence = tracing::subscriber::set_default(tracing::subscriber::NoSubscriber::new());
        world.cluster(1);
        world.leader();
        world.complete("alice", SECOND, async |_| {
            std::panic::set_hook(Box::new(|_| {}));
            drop(tokio::spawn(async { panic!("behind the hook") }).await);
            Ok(())
        });
    });
    assert_has(&text, &["alice     FAILED behind the hook"]);
}

#[test]
fn destructors_of_a_killed_process_do_not_count() {
    struct Noisy;

    impl Drop for Noisy {
        fn drop(&mut self) {
            mark("dropped");
            tokio::task::spawn_blocking(|| mark("blocking"));
            panic!("a killed process runs no destructor");
        }
    }

    let summary = Simulation::seeds(0..1).check(|world| {
        world.processes(["alice"], async |_| {
            let _noisy = Noisy;
            std::future::pending().await
        });
        world.run_for(SECOND);
        world.inject("alice", Fault::Crash, SECOND);
        world.run_for(2 * SECOND);
    });
    assert_eq!(Vec::from_iter(summary.marks.into_keys()), ["fault: Crash"]);
}
