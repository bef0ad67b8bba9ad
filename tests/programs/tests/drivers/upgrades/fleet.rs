//! Runs three servers that a test can restart with a different release.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use atomix::resource::Registry;
use atomix::{ReplicaBuilder, Status};
use atomix_sim::{Fault, World};
use tokio::sync::watch;

use crate::drivers::SECOND;

pub(super) const SERVERS: [&str; 3] = ["red", "green", "blue"];

pub(super) type Release = fn(Registry) -> Registry;

#[derive(Clone, Default)]
pub(super) struct Fleet(Rc<RefCell<BTreeMap<String, Server>>>);

struct Server {
    release: Release,
    statuses: Option<watch::Receiver<Status>>,
    /// Why the server has stopped by itself.
    error: Option<String>,
}

impl Fleet {
    pub(super) fn start(
        world: &mut World,
        release: Release,
        set: fn(ReplicaBuilder) -> ReplicaBuilder,
    ) -> Self {
        let fleet = Fleet::default();
        fleet
            .0
            .borrow_mut()
            .extend(SERVERS.map(|name| (name.into(), Server { release, statuses: None, error: None })));
        let shared = fleet.clone();
        world.replicas(SERVERS, async move |process| {
            let name = process.name();
            let release = shared.server(&name, |server| server.release);
            let error = match set(process.replica()).registry(release).bootstrap(process.servers()).await {
                Ok(replica) => {
                    shared.server(&name, |server| server.statuses = Some(replica.statuses()));
                    replica.failed().await
                }
                Err(error) => error,
            };
            shared.server(&name, |server| server.error = Some(error.to_string()));
            std::future::pending().await
        });
        fleet
    }

    fn server<T>(&self, name: &str, access: impl FnOnce(&mut Server) -> T) -> T {
        access(self.0.borrow_mut().get_mut(name).expect("a server of the fleet"))
    }

    /// Kills a server. It starts again with this release.
    pub(super) fn replace(&self, world: &mut World, name: &str, release: Release) {
        self.server(name, |server| *server = Server { release, statuses: None, error: None });
        world.inject(name, Fault::Crash, SECOND / 10);
        world.run_for(3 * SECOND);
    }

    pub(super) fn status(&self, name: &str) -> Status {
        self.server(name, |server| server.statuses.as_ref().expect("the server has started").borrow().clone())
    }

    pub(super) fn error(&self, name: &str) -> Option<String> {
        self.server(name, |server| server.error.clone())
    }

    #[track_caller]
    pub(super) fn assert_all_run(&self) {
        assert_eq!(SERVERS.map(|name| self.error(name)), [None, None, None]);
    }
}
