//! A leader election among four clients. Each has a runtime of its own, as if it were another machine: one
//! closes its session, one is killed, one freezes. Then a lock.
//!
//! ```text
//! cargo run -p example-election
//! ```

use std::net::TcpListener;
use std::time::Duration;

use atomix::coordination::election::Elections;
use atomix::{Atomix, DistributedLeaderElection, Leadership, Replica};
use tokio::runtime::{Builder, Runtime};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The cluster elects the next client when it has not heard of the leader for this time.
const SESSION_TIMEOUT: Duration = Duration::from_secs(1);

/// A client in a runtime with one thread.
struct Client {
    runtime: Runtime,
    atomix: Atomix,
    election: DistributedLeaderElection,
    elections: Elections,
}

impl Client {
    /// Connects, and registers for the election.
    async fn start(servers: &[String]) -> Result<Client> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let servers = servers.to_vec();
        let registered = runtime.spawn(async move {
            let builder = Atomix::builder().session_timeout(SESSION_TIMEOUT);
            let atomix = builder.connect(servers.iter().map(String::as_str)).await?;
            let election = atomix.election("/test-election").await?;
            // The client can be elected when this has completed, and not before.
            let elections = election.on_election().await?;
            println!("session {}: awaiting election", atomix.session().await?.id());
            Result::Ok((atomix, election, elections))
        });
        let (atomix, election, elections) = registered.await??;
        Ok(Client { runtime, atomix, election, elections })
    }

    /// Waits until this client leads.
    async fn elected(&mut self) -> Result<Leadership> {
        let leadership = self.elections.next().await?;
        println!(
            "session {}: elected leader, epoch {}",
            self.atomix.session().await?.id(),
            leadership.epoch()
        );
        assert!(self.election.is_leader(leadership.epoch()).await?, "still the leader");
        Ok(leadership)
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let data = tempfile::tempdir()?;
    let addresses = free_addresses()?;
    let mut replicas = Vec::new();
    for address in &addresses {
        let builder =
            Replica::builder(address.as_str()).data_dir(data.path().join(address.replace(':', "-")));
        replicas.push(builder.bootstrap(addresses.iter().map(String::as_str)).await?);
    }
    for replica in &replicas {
        replica.ready().await?;
    }

    // Clients lead in the order in which they registered.
    let mut first = Client::start(&addresses).await?;
    let mut second = Client::start(&addresses).await?;
    let mut third = Client::start(&addresses).await?;
    let mut fourth = Client::start(&addresses).await?;

    // A leader closes its session: the next client leads, with a greater epoch.
    let leadership = first.elected().await?;
    first.atomix.close().await?;
    let next = second.elected().await?;
    assert!(leadership.epoch() < next.epoch());
    assert!(!first.election.is_leader(leadership.epoch()).await?);

    // A leader's machine stops: it sends nothing any more, and the next client leads after the session
    // timeout.
    let epoch = next.epoch();
    second.runtime.spawn(stop());
    let next = third.elected().await?;
    assert!(epoch < next.epoch());

    // A leader freezes for longer than its session lasts, and does not know that it was replaced.
    let epoch = next.epoch();
    third.runtime.spawn(async { std::thread::sleep(SESSION_TIMEOUT * 3) });
    let next = fourth.elected().await?;
    assert!(epoch < next.epoch());
    // Before a critical step it asks. This tells it.
    assert!(!third.election.is_leader(epoch).await?, "lost leadership");
    println!("session {}: epoch {epoch} does not lead any more", third.atomix.session().await?.id());

    // The same if its session goes on: it was replaced, and has not looked yet.
    let epoch = next.epoch();
    let other = Atomix::connect(addresses.iter().map(String::as_str)).await?;
    assert!(other.election("/test-election").await?.evict(epoch).await?);
    assert!(!fourth.election.is_leader(epoch).await?, "lost leadership");
    drop(next);

    // A lock works like a local one.
    let lock = fourth.atomix.lock("/test-lock").await?;
    let guard = lock.lock().await?;
    println!("session {}: has the lock", fourth.atomix.session().await?.id());
    guard.unlock().await?;

    for client in [first, second, third, fourth] {
        client.runtime.shutdown_background();
    }
    for replica in replicas {
        replica.shutdown().await?;
    }
    Ok(())
}

/// Never gives the thread back.
async fn stop() {
    loop {
        std::thread::park();
    }
}

/// Three free ports.
fn free_addresses() -> std::io::Result<Vec<String>> {
    let listeners: Vec<TcpListener> =
        (0..3).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<_>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}
