//! Simulates a cluster, two instances of the service, and a customer who calls them over HTTP.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use atomix_sim::{Fault, Process, Result, Simulation, World, now};
use axum::body::{Body, to_bytes};
use hyper::Request;
use hyper_util::rt::TokioIo;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

fn start(world: &mut World) {
    world.cluster(3);
    world.processes(["web-1", "web-2"], async |process| {
        let listener = process.bind("0.0.0.0:80")?;
        let atomix = process.atomix().await?;
        Ok(axum::serve(listener, example_web::routes(&atomix).await?).await?)
    });
}

async fn ticket(process: Process, address: &str) -> Result<u64> {
    let stream = TokioIo::new(process.dial(address).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    tokio::spawn(connection);
    let response = sender.send_request(Request::post("/tickets").body(Body::empty())?).await?;
    Ok(str::from_utf8(&to_bytes(Body::new(response.into_body()), 64).await?)?.parse()?)
}

/// Returns how many whole seconds a request to `web-1` takes.
fn seconds_for_a_ticket(world: &mut World) -> u64 {
    let begun = now();
    world.complete("customer", 30 * SECOND, async |process| ticket(process, "web-1:80").await);
    (now() - begun).as_secs()
}

#[test]
fn the_service_obeys_pauses_and_partitions() {
    Simulation::seeds(test_sizes::seeds(0..5)).check(|world| {
        start(world);
        world.run_for(2 * SECOND);
        assert_eq!(seconds_for_a_ticket(world), 0);
        world.inject("web-1", Fault::Pause, 3 * SECOND);
        assert_eq!(seconds_for_a_ticket(world), 3);
        world.partition(&["customer"], &["web-1"], 2 * SECOND);
        assert_eq!(seconds_for_a_ticket(world), 2);
        world.partition(&["web-1"], &["server-1", "server-2", "server-3"], SECOND);
        assert!(seconds_for_a_ticket(world) >= 1);
    });
}

#[test]
fn no_ticket_is_handed_out_twice() {
    // Seed 5 draws several kinds of faults early.
    Simulation::seeds(test_sizes::pick(5..6, 0..20)).check(|world| {
        start(world);
        let tickets = Rc::new(RefCell::new(BTreeSet::new()));
        let seen = tickets.clone();
        world.processes(["customer"], async move |process| {
            loop {
                sleep(SECOND / 4).await;
                let address = format!("web-{}:80", process.random(1..3));
                if let Ok(Ok(number)) = timeout(2 * SECOND, ticket(process, &address)).await {
                    assert!(seen.borrow_mut().insert(number), "ticket {number} was handed out twice");
                }
            }
        });
        world.run_with_faults(test_sizes::pick(10, 20) * SECOND);
        let before = tickets.borrow().len();
        world.run_until(30 * SECOND, || tickets.borrow().len() > before);
    });
}
