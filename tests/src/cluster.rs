//! Replicas that can be stopped and started again where they left off.

use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use atomix::resource::Registry;
use atomix::{Atomix, Error, Replica, ReplicaBuilder, Transport};
use atomix_cli::cluster::free_addresses;
use atomix_storage::MemoryStorage;
use atomix_transport::MemoryNetwork;
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

/// A cluster in this process. Servers are numbered from zero.
#[derive(Debug)]
pub struct Cluster {
    addresses: Vec<String>,
    replicas: Vec<Option<Replica>>,
    /// Each server has its own runtime, so that it can be killed.
    runtimes: Vec<Option<Runtime>>,
    home: Home,
    register: Register,
}

/// Adds the kinds of a program to those of Atomix.
type Register = fn(Registry) -> Registry;

enum Home {
    /// Real sockets and real files.
    Machine(TempDir),
    /// A transport, and storages that outlive their servers.
    Memory(Arc<dyn Transport>, Vec<MemoryStorage>),
}

impl std::fmt::Debug for Home {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Home::Machine(_) => "Machine",
            Home::Memory(..) => "Memory",
        })
    }
}

impl Cluster {
    /// Servers over TCP with data directories.
    ///
    /// # Panics
    /// If one does not start, or the cluster does not get ready.
    pub async fn on_this_machine(servers: usize) -> Self {
        let home = Home::Machine(tempfile::tempdir().expect("a temporary directory"));
        let addresses = free_addresses(servers).expect("ports");
        Self::start_all(addresses, home, |registry| registry).await
    }

    /// Servers over an in-process network with storage in memory.
    ///
    /// # Panics
    /// As [`Cluster::on_this_machine`].
    pub async fn in_memory(servers: usize) -> Self {
        Self::over(Arc::new(MemoryNetwork::new()), servers).await
    }

    /// As [`Cluster::in_memory`], with a program's own resources.
    ///
    /// # Panics
    /// As [`Cluster::on_this_machine`].
    pub async fn hosting(register: Register, servers: usize) -> Self {
        let storages = (0..servers).map(|_| MemoryStorage::new()).collect();
        let home = Home::Memory(Arc::new(MemoryNetwork::new()), storages);
        Self::start_all((0..servers).map(|server| format!("server-{server}")).collect(), home, register).await
    }

    /// Servers that start from now on have another program.
    pub fn upgrade(&mut self, register: Register) {
        self.register = register;
    }

    /// Servers over a transport that takes any text for an address, with storage in memory.
    ///
    /// # Panics
    /// As [`Cluster::on_this_machine`].
    pub async fn over(transport: Arc<dyn Transport>, servers: usize) -> Self {
        let storages = (0..servers).map(|_| MemoryStorage::new()).collect();
        let addresses = (0..servers).map(|server| format!("server-{server}")).collect();
        Self::start_all(addresses, Home::Memory(transport, storages), |registry| registry).await
    }

    async fn start_all(addresses: Vec<String>, home: Home, register: Register) -> Self {
        let replicas = addresses.iter().map(|_| None).collect();
        let runtimes = addresses.iter().map(|_| None).collect();
        let mut cluster = Cluster { addresses, replicas, runtimes, home, register };
        cluster.start_those_down().await;
        cluster
    }

    /// Settings for one server; `bootstrap` with [`Cluster::addresses`] starts it.
    pub fn builder(&self, server: usize) -> ReplicaBuilder {
        let builder = Replica::builder(self.addresses[server].as_str());
        let builder = builder.segment_bytes(1 << 20).registry(self.register);
        match &self.home {
            Home::Machine(folder) => builder.data_dir(folder.path().join(server.to_string())),
            Home::Memory(transport, storages) => {
                builder.transport(transport.clone()).storage(Box::new(storages[server].clone()))
            }
        }
    }

    /// Starts every server that is down and waits until all are ready.
    ///
    /// # Panics
    /// If one does not start, or the cluster does not get ready.
    pub async fn start_those_down(&mut self) {
        for server in 0..self.addresses.len() {
            if self.replicas[server].is_none() {
                let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
                let runtime = runtime.expect("a runtime");
                let started = within(async {
                    loop {
                        let addresses = self.addresses.clone();
                        let starting = self.builder(server).bootstrap(addresses);
                        match runtime.spawn(starting).await.expect("no panic") {
                            // The last tasks of a server that was killed may still end.
                            Err(Error::CannotListen { .. }) => tokio::time::sleep(PAUSE).await,
                            started => break started,
                        }
                    }
                });
                self.replicas[server] = Some(started.await.expect("the server starts"));
                self.runtimes[server] = Some(runtime);
            }
        }
        for server in 0..self.addresses.len() {
            within(self.replica(server).ready()).await.expect("the server gets ready");
        }
    }

    /// Where the servers listen.
    #[must_use]
    pub fn addresses(&self) -> Vec<&str> {
        self.addresses.iter().map(String::as_str).collect()
    }

    /// The transport of a cluster in memory.
    ///
    /// # Panics
    /// If it runs over real sockets.
    #[must_use]
    pub fn transport(&self) -> Arc<dyn Transport> {
        match &self.home {
            Home::Memory(transport, _) => transport.clone(),
            Home::Machine(_) => panic!("over real sockets"),
        }
    }

    /// A server that runs.
    ///
    /// # Panics
    /// If it does not.
    #[must_use]
    pub fn replica(&self, server: usize) -> &Replica {
        self.replicas[server].as_ref().expect("the server runs")
    }

    /// Waits until one of the running servers leads; its number.
    pub async fn leader(&self) -> usize {
        within(async {
            loop {
                for (server, replica) in self.replicas.iter().enumerate() {
                    if replica.as_ref().is_some_and(|replica| replica.status().role == "leader") {
                        return server;
                    }
                }
                // Every server publishes its status at each heartbeat.
                let running = self.replicas.iter().flatten().next().expect("a server runs");
                let _ = running.statuses().changed().await;
            }
        })
        .await
    }

    /// Shuts a server down.
    ///
    /// # Panics
    /// If it had failed before.
    pub async fn stop(&mut self, server: usize) {
        let replica = self.replicas[server].take().expect("the server runs");
        within(replica.shutdown()).await.expect("the server had not failed");
        if let Some(runtime) = self.runtimes[server].take() {
            runtime.shutdown_background();
        }
    }

    /// Kills a server: from one moment to the next, it does nothing more.
    ///
    /// # Panics
    /// If it does not run.
    pub fn kill(&mut self, server: usize) {
        self.runtimes[server].take().expect("the server runs").shutdown_background();
        self.replicas[server] = None;
    }

    /// Copies the data directories. No server runs.
    ///
    /// # Panics
    /// If there are none, or they can't be copied.
    #[must_use]
    pub fn copy_data(&self) -> TempDir {
        let copy = tempfile::tempdir().expect("a temporary directory");
        self.copy_directories(self.folder(), copy.path());
        copy
    }

    /// Puts a copy of the data directories in their place. No server runs.
    ///
    /// # Panics
    /// If that can't be done.
    pub fn put_back(&self, copy: &TempDir) {
        self.copy_directories(copy.path(), self.folder());
    }

    fn folder(&self) -> &Path {
        match &self.home {
            Home::Machine(folder) => folder.path(),
            Home::Memory(..) => panic!("there are no data directories"),
        }
    }

    fn copy_directories(&self, from: &Path, to: &Path) {
        assert!(self.replicas.iter().all(Option::is_none), "a server runs");
        for server in 0..self.addresses.len() {
            let from = from.join(server.to_string());
            let to = to.join(server.to_string());
            if to.exists() {
                std::fs::remove_dir_all(&to).expect("the old directory goes");
            }
            std::fs::create_dir(&to).expect("a new directory");
            for file in std::fs::read_dir(&from).expect("the directory is there") {
                let name = file.expect("a file").file_name();
                std::fs::copy(from.join(&name), to.join(&name)).expect("the file is copied");
            }
        }
    }

    /// A client of its own, which knows all addresses.
    ///
    /// # Errors
    /// If it can't connect.
    pub async fn client(&self) -> Result<Atomix, Error> {
        let builder = match &self.home {
            Home::Machine(_) => Atomix::builder(),
            Home::Memory(transport, _) => Atomix::builder().transport(transport.clone()),
        };
        builder.connect(self.addresses()).await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A runtime can't be dropped where tasks run.
        self.runtimes.drain(..).flatten().for_each(Runtime::shutdown_background);
    }
}

/// Between two attempts to start a server.
const PAUSE: Duration = Duration::from_millis(5);

/// Nothing in these tests takes this long unless it hangs.
async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(30), future).await.expect("in time")
}
