//! Tests connections under load and faults. The tests observe them through a message bus, because the bus
//! never resends or reorders frames.

use atomix::BusError;
use atomix::messaging::bus::Producer;
use atomix_programs::simulate;
use atomix_sim::{Fault, Process, Result, World, mark};
use tokio::time::sleep;

use crate::drivers::{SECOND, script};

/// Bytes of a request that is larger than the window of a connection.
const LARGE: usize = 300_000;

/// Starts a cluster, and a consumer on the machine `bob`. It answers each request with the number of earlier
/// ones.
fn serve(world: &mut World) {
    world.cluster(1);
    world.processes(["bob"], async |process| {
        let bus = process.atomix().await?.bus("/bus").await?;
        bus.open("bob:9000").await?;
        let mut consumer = bus.consumer::<String, usize>("count").await?;
        for earlier in 0.. {
            consumer.next().await?.reply(&earlier)?;
        }
        Ok(())
    });
    world.run_for(3 * SECOND);
}

/// Returns a producer whose connection to the consumer is open.
async fn connect(process: Process) -> Result<Producer> {
    let bus = process.atomix().await?.bus("/bus").await?;
    bus.open("alice:9000").await?;
    let producer = bus.producer("count").with_timeout(3 * SECOND);
    producer.send::<_, usize>(&String::new()).await?;
    Ok(producer)
}

/// Sends requests of these sizes: each group at once, and the next a moment later. Returns the answers.
async fn send(producer: &Producer, groups: &[&[usize]]) -> Vec<Result<usize, BusError>> {
    let mut calls = Vec::new();
    for sizes in groups {
        calls.extend(sizes.iter().map(|size| producer.send(&"x".repeat(*size))));
        sleep(SECOND / 1_000).await;
    }
    let mut answers = Vec::new();
    for call in calls {
        answers.push(call.await);
    }
    answers
}

#[test]
fn requests_behind_a_blocked_write_arrive_in_order() {
    script(|world| {
        serve(world);
        let answers = world.complete("alice", 10 * SECOND, async |process| {
            Ok(send(&connect(process).await?, &[&[LARGE, LARGE], &[0, 0, 0]]).await)
        });
        assert!(answers.iter().all(Result::is_ok), "requests behind a blocked write are lost: {answers:?}");
        assert!(answers.iter().flatten().is_sorted(), "requests overtake each other: {answers:?}");
    });
}

#[test]
fn requests_that_pile_up_during_a_pause_all_arrive() {
    simulate(&["burst answered"], 3, |world| {
        serve(world);
        world.processes(["alice"], async |process| {
            let producer = connect(process).await?;
            sleep(SECOND).await;
            let answers = send(&producer, &[&[0; 600]]).await;
            let lost = answers.iter().filter(|answer| answer.is_err()).count();
            assert_eq!(lost, 0, "requests of a burst are lost");
            mark("burst answered");
            Ok(())
        });
        world.run_for(SECOND / 2);
        world.inject("bob", Fault::Pause, SECOND);
        world.run_for(5 * SECOND);
    });
}

#[test]
fn the_first_request_after_a_broken_connection_succeeds() {
    simulate(&["request answered"], 3, |world| {
        serve(world);
        world.processes(["alice"], async |process| {
            let producer = connect(process).await?;
            sleep(2 * SECOND).await;
            let answer = producer.send::<_, usize>(&String::new()).await;
            assert!(answer.is_ok(), "a request is sent on a connection that has ended: {answer:?}");
            mark("request answered");
            Ok(())
        });
        world.run_for(SECOND);
        world.inject("bob", Fault::ResetConnections, SECOND);
        world.run_for(5 * SECOND);
    });
}
