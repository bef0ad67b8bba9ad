//! A leader election among four clients. Each has a runtime of its own, as if it were another machine: one
//! closes its session, one is killed, one freezes. Then a lock.
//!
//! ```text
//! cargo run -p example-election
//! ```

use std::time::Duration;

use atomix::coordination::election::Elections;
use atomix::{Address, Atomix, Cluster, DistributedLeaderElection, Leadership};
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
    async fn start(servers: &[Address]) -> Result<Client> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let servers = servers.to_vec();
        let registered = runtime.spawn(async move {
            // A service would add `recover()`. These clients stand for processes that don't come back.
            let builder = Atomix::builder().session_timeout(SESSION_TIMEOUT);
            let atomix = builder.connect(servers).await?;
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
    let cluster = Cluster::dev(3).await?;
    let addresses = cluster.addresses();

    // Clients lead in the order in which they registered.
    let mut first = Client::start(&addresses).await?;
    let mut second = Client::start(&addresses).await?;
    let mut third = Client::start(&addresses).await?;
    let mut fourth = Client::start(&addresses).await?;

    // A leader closes its session: the next client leads, with a greater epoch. The epoch is the leader's
    // fencing token, so a database that has seen the greater epoch can refuse the former leader.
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
    // The former leader can ask the cluster whether its epoch still leads.
    assert!(!third.election.is_leader(epoch).await?, "lost leadership");
    println!("session {}: epoch {epoch} does not lead any more", third.atomix.session().await?.id());

    // An evicted leader gets the same answer, although its session goes on.
    let epoch = next.epoch();
    let other = Atomix::connect(addresses).await?;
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
    cluster.shutdown().await?;
    Ok(())
}

/// Never gives the thread back.
async fn stop() {
    loop {
        std::thread::park();
    }
}
