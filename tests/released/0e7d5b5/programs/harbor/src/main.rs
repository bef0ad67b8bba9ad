//! Uses what 0.1.5 added to the public API.

mod errors;
mod network;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use atomix::Error;
use atomix_sim::{Process, Result, Simulation};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn main() {
    errors::new_variants();
    run_with_server(errors::effects);
    run_with_server(network::advertised_bus);
    run_with_server(network::slow_handshakes);
    clone_stops();
    println!("ok");
}

/// A server that starts on a copy of a running server's disk stops.
fn clone_stops() {
    Simulation::seeds(0..1).check(|world| {
        world.cluster(1);
        let original = world.leader();
        let has_stopped = Rc::new(Cell::new(false));
        let report = has_stopped.clone();
        world.add_clone("clone", &original, async move |process| {
            let replica = process.replica().start(process.seeds()).await?;
            assert!(matches!(replica.failed().await, Error::DuplicateIdentity(_)));
            report.set(true);
            Ok(())
        });
        world.run_until(MINUTE, || has_stopped.get());
    });
}

/// Runs a program next to a cluster of one server, until the program succeeds.
fn run_with_server(program: impl AsyncFn(Process) -> Result + Send + 'static) {
    Simulation::seeds(0..1).check(|world| {
        world.cluster(1);
        let is_done = Rc::new(Cell::new(false));
        let report = is_done.clone();
        world.processes(["harbor"], async move |process| {
            program(process).await?;
            report.set(true);
            Ok(())
        });
        world.run_until(2 * MINUTE, || is_done.get());
    });
}
