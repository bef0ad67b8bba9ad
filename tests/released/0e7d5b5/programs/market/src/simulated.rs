//! Cluster names, ephemeral disks and busy servers, in virtual time.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use atomix::Error;
use atomix::admin::{cluster_counters_over, cluster_status_over};
use atomix::extension::Transport;
use atomix::session::Credentials;
use atomix_sim::{Process, Result, Simulation, World};
use atomix_transport::{Connection, LinkEvent, LinkLimits, Links, Listener, TransportError, report_busy};

use crate::{MINUTE, SECOND};

pub fn names() {
    Simulation::seeds(0..1).check(|world| {
        world.add_neighbour("staging", None, async |process| {
            let replica = process.replica().voters(1).cluster_name("staging").start(process.seeds()).await?;
            Err(replica.failed().await.into())
        });
        world.run_for(5 * SECOND);
        world.set_stale_seeds(["staging"]);
        run_instance(world, named_server);
    });
}

/// Forms its own cluster, although a seed leads to another one.
async fn named_server(process: Process) -> Result {
    let replica = process.replica().voters(1).cluster_name("market").start(process.seeds()).await?;
    replica.ready().await?;
    assert_eq!(replica.status().members.len(), 1);
    let address = replica.address();
    while !cluster_counters_over(process.transport(), address.clone()).await?.contains(&("foreign_seeds".into(), 1)) {
        tokio::time::sleep(SECOND).await;
    }
    for (name, is_accepted) in [("Market", true), ("staging", false)] {
        let client = process.client().cluster_name(name).connect_timeout(2 * SECOND);
        assert_eq!(client.connect(address).await.is_ok(), is_accepted, "{name}");
        let transport = Credentials::new().over(process.transport()).cluster_name(name).transport()?;
        assert_eq!(cluster_status_over(transport, address.clone()).await.is_ok(), is_accepted, "{name}");
    }
    assert!(matches!(process.client().cluster_name("two words").connect(address).await, Err(Error::Settings(_))));
    Ok(replica.shutdown().await?)
}

pub fn ephemeral_disks() {
    Simulation::seeds(0..1).check(|world| {
        let (started, stopped) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(0)));
        let reports = (started.clone(), stopped.clone());
        world.instances(3, async move |process| {
            let (started, stopped) = &reports;
            let replica = process.replica().ephemeral_disk(true).start(process.seeds()).await?;
            replica.ready().await?;
            let starts = replica.atomix().long("/starts").await?.increment_and_get().await?;
            started.set(starts.max(started.get()));
            process.stopping().await;
            replica.shutdown().await?;
            stopped.set(stopped.get() + 1);
            Ok(())
        });
        world.run_until(MINUTE, || started.get() == 3);
        world.stop_instance("instance-1");
        world.stop_instance("instance-2");
        world.run_until(MINUTE, || stopped.get() == 2);
        // The third instance is a majority only because the other two have left.
        world.add_instance();
        world.add_instance();
        world.run_until(MINUTE, || started.get() == 5);
    });
}

/// Reports a wait, and then falls silent.
struct Busy;

#[async_trait::async_trait]
impl Transport for Busy {
    async fn connect(&self, _: &str) -> std::result::Result<Connection, TransportError> {
        report_busy(5 * SECOND);
        std::future::pending().await
    }

    async fn listen(&self, _: &str) -> std::result::Result<Box<dyn Listener>, TransportError> {
        unreachable!("the program only dials")
    }
}

pub fn busy_server() {
    Simulation::seeds(0..1).check(|world| {
        run_instance(world, async |_| {
            let mut links = Links::new(Arc::new(Busy), LinkLimits { connect_timeout: SECOND, ..LinkLimits::default() });
            links.dial(1, "market:1");
            assert!(tokio::time::timeout(5 * SECOND, links.next()).await.is_err(), "the timeout follows the wait");
            assert!(matches!(links.next().await, LinkEvent::Closed(1, _)));
            Ok(())
        });
    });
}

/// Runs one instance until its program has succeeded.
fn run_instance(world: &mut World, program: impl AsyncFn(Process) -> Result + 'static) {
    let is_done = Rc::new(Cell::new(false));
    let report = is_done.clone();
    world.instances(1, async move |process| {
        program(process).await?;
        report.set(true);
        std::future::pending().await
    });
    world.run_until(2 * MINUTE, || is_done.get());
}
