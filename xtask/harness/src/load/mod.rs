//! Generates write load, and records which writes the cluster acknowledged. A later check uses that record to
//! detect lost writes, and values that were never written.

mod record;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::figures::Figures;
use atomix::{Atomix, Consistency, DistributedMap, Transport};
use atomix_cli::cluster::Cluster;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::task::{Context as _, Result};
pub use record::{Counts, Record, VALUE, Writes, value};

/// Longest wait for a connection, an operation or progress.
pub const WAIT: Duration = Duration::from_secs(60);
/// Pause of a writer after servers refused its write because their disks are full.
const PAUSE: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_millis(2);

/// The map that writers write to.
pub type Map = DistributedMap<String, Vec<u8>>;
type Entries = Vec<(String, Vec<u8>)>;

/// How clients reach the map that writers write to.
#[derive(Clone)]
pub struct Clients {
    /// Addresses of the servers.
    pub servers: Vec<String>,
    /// `None` for TCP.
    pub transport: Option<Arc<dyn Transport>>,
    /// Path of the map.
    pub path: &'static str,
}

impl Clients {
    /// Clients that use TCP.
    pub fn new(servers: Vec<String>, path: &'static str) -> Self {
        Clients { servers, transport: None, path }
    }

    /// Opens a session of its own. If a server is named, that server answers the sequential reads.
    pub async fn open(&self, read_from: Option<&str>) -> Result<(Atomix, Map)> {
        let mut builder = Atomix::builder().end_with_session().connect_timeout(WAIT).operation_timeout(WAIT);
        if let Some(transport) = &self.transport {
            builder = builder.transport(transport.clone());
        }
        if let Some(server) = read_from {
            builder = builder.read_from(server);
        }
        let atomix = builder.connect(self.servers.clone()).await?;
        let map = atomix.map(self.path).await?;
        Ok((atomix, map))
    }
}

/// Writers that write until they are stopped or dropped. After a lost session they use a new one, and other
/// keys.
pub struct Load {
    /// Also for tasks that read while the writers write.
    pub shared: Arc<Shared>,
    writers: JoinSet<()>,
}

/// What the writers share.
pub struct Shared {
    /// How the writers reach the cluster.
    pub clients: Clients,
    writes: Writes,
    stop: AtomicBool,
    /// All writes so far.
    pub record: Mutex<Record>,
    session: tokio::sync::Mutex<Option<Session>>,
}

#[derive(Clone)]
struct Session {
    number: u64,
    atomix: Atomix,
    map: Map,
}

impl Load {
    /// Starts the writers. The servers need not run yet.
    pub fn start(clients: Clients, writes: Writes) -> Self {
        let record = Mutex::new(Record::new(&writes));
        let stop = AtomicBool::new(false);
        let session = tokio::sync::Mutex::default();
        let shared = Arc::new(Shared { clients, writes, stop, record, session });
        let writers = (0..shared.writes.writers).map(|writer| write(shared.clone(), writer)).collect();
        Load { shared, writers }
    }

    /// Starts writers that reach the server processes of a cluster over TCP.
    pub fn on(cluster: &Cluster, path: &'static str, writes: Writes) -> Self {
        Load::start(Clients::new(cluster.addresses(), path), writes)
    }

    /// Counts since the start.
    pub fn counts(&self) -> Counts {
        self.shared.record.lock().counts
    }

    /// Number of acknowledged writes.
    pub fn acknowledged(&self) -> u64 {
        self.counts().acknowledged
    }

    /// Waits until that many further writes are acknowledged.
    pub async fn progress(&self, writes: u64) -> Result<()> {
        let goal = self.acknowledged() + writes;
        wait_for("writes to be acknowledged", || (self.acknowledged() >= goal).then_some(())).await
    }

    /// Returns the figures since the last call. A pause that still lasts is counted too: the call waits for
    /// its end.
    pub async fn figures(&self) -> Result<Figures> {
        self.progress(1).await?;
        Ok(self.shared.record.lock().figures.take())
    }

    /// Waits for the length of a warm-up, and returns the figures of the time after it.
    pub async fn measure(&self, warm_up: Duration, length: Duration) -> Result<Figures> {
        tokio::time::sleep(warm_up).await;
        self.figures().await?;
        tokio::time::sleep(length).await;
        self.figures().await
    }

    /// Number of writes that were refused, or whose outcome is unknown.
    pub fn failed(&self) -> u64 {
        self.counts().refused + self.counts().unknown
    }

    /// Lets each writer finish its write, and closes the session.
    pub async fn stop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        while self.writers.join_next().await.is_some() {}
        if let Some(session) = self.shared.session.lock().await.take() {
            // An error means that the session had ended before.
            let _ = session.atomix.close().await;
        }
    }

    /// Checks that the cluster has every acknowledged write.
    pub async fn check(&self) -> Result<()> {
        let before = self.shared.record.lock().acknowledged();
        let found = tokio::time::timeout(WAIT, self.shared.read()).await.context("no answer to a read")??;
        self.shared.record.lock().check(&before, &found)
    }

    /// Checks that one server has every write that was acknowledged before the call.
    pub async fn check_at(&self, server: &str) -> Result<()> {
        let before = self.shared.record.lock().acknowledged();
        let (atomix, map) = self.shared.clients.open(Some(server)).await?;
        let found = map.with_consistency(Consistency::Sequential).entries().await;
        let _ = atomix.close().await;
        self.shared.record.lock().check(&before, &found?).context(server)
    }
}

/// Waits until `look` finds something. Unlike `until` of the command line, it can run in a spawned task.
pub async fn wait_for<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> Result<T> {
    let begin = Instant::now();
    loop {
        if let Some(found) = look() {
            return Ok(found);
        }
        ensure!(begin.elapsed() <= WAIT, "waited {WAIT:?} for {what}");
        tokio::time::sleep(POLL).await;
    }
}

impl Shared {
    /// Returns the session of that number or a later one. Opens a session if necessary.
    async fn session(&self, number: u64) -> Session {
        let mut current = self.session.lock().await;
        loop {
            if let Some(session) = current.as_ref().filter(|session| session.number >= number) {
                return session.clone();
            }
            if let Some(lost) = current.take() {
                // Otherwise a write of the old session could arrive after a write of the new one.
                let _ = tokio::time::timeout(Duration::from_secs(1), lost.atomix.close()).await;
            }
            self.record.lock().counts.sessions += 1;
            let number = self.record.lock().counts.sessions;
            if let Ok((atomix, map)) = self.clients.open(None).await {
                *current = Some(Session { number, atomix, map });
            }
        }
    }

    /// Reads all entries. Tries three sessions.
    async fn read(&self) -> Result<Entries> {
        let mut session = self.session(0).await;
        for _ in 0..2 {
            match session.map.entries().await {
                Ok(entries) => return Ok(entries),
                Err(_) => session = self.session(session.number + 1).await,
            }
        }
        Ok(session.map.entries().await?)
    }
}

async fn write(shared: Arc<Shared>, writer: u64) {
    let Writes { keys, pace, ref bytes, .. } = shared.writes;
    // Writers that pause do not all write at the same time.
    tokio::time::sleep(pace * writer as u32 / shared.writes.writers as u32).await;
    let mut session = shared.session(0).await;
    let mut number = 0;
    while !shared.stop.load(Ordering::Relaxed) {
        number += 1;
        // An unknown write of a lost session may still be done later. So each session has keys of its own.
        let key = format!("{writer}-{}-{}", session.number, number % keys);
        let value = value(&key, number, bytes);
        shared.record.lock().sent(&key, number);
        let begin = Instant::now();
        let put = session.map.put(&key, &value).await;
        shared.record.lock().answered(&key, number, begin, put.as_ref().err());
        match put {
            Ok(_) if begin.elapsed() >= pace => {}
            Ok(_) => tokio::time::sleep_until((begin + pace).into()).await,
            Err(error) if record::lacks_room(&error) => tokio::time::sleep(PAUSE).await,
            Err(_) => session = shared.session(session.number + 1).await,
        }
    }
}
