//! A membership group of three clients. They follow who joins and leaves, and run tasks for each other, at
//! once and after 10 seconds. One is killed: the others hear of it.
//!
//! ```text
//! cargo run -p example-group
//! ```

use std::net::TcpListener;
use std::time::{Duration, Instant};

use atomix::coordination::group::{Task, Tasks};
use atomix::{Atomix, DistributedMembershipGroup, Replica};
use serde::{Deserialize, Serialize};
use tokio::runtime::{Builder, Runtime};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The others hear of a killed member after this time.
const SESSION_TIMEOUT: Duration = Duration::from_secs(1);

/// What a member is asked to do. Caller and member both know this type.
#[derive(Serialize, Deserialize)]
struct Print {
    text: String,
}

impl Task for Print {
    const NAME: &'static str = "print";
    /// Where it was printed.
    type Output = String;
}

/// Connects, joins the group, and runs tasks for the others.
async fn join(servers: Vec<String>) -> Result<(Atomix, DistributedMembershipGroup, String)> {
    let builder = Atomix::builder().session_timeout(SESSION_TIMEOUT).recover();
    let atomix = builder.connect(servers.iter().map(String::as_str)).await?;
    let group: DistributedMembershipGroup = atomix.group("group").await?;
    let id = group.join().await?.id().to_owned();
    let serving = group.clone();
    let name = id.clone();
    tokio::spawn(async move {
        let print = move |Print { text }| {
            let name = name.clone();
            async move {
                println!("{text} on member {name}");
                name
            }
        };
        serving.serve(Tasks::new().on(print)).await
    });
    Ok((atomix, group, id))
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

    let (_first, group, _) = join(addresses.clone()).await?;
    let mut joined = group.on_join().await?;
    let mut left = group.on_leave().await?;
    let members = group.view().await?;

    // When another member's join has completed, this client knows the member.
    let (second, other_group, id) = join(addresses.clone()).await?;
    let member = members.get(&id).ok_or("existing members are notified before a join completes")?;
    println!("{} joined the group", joined.next().await?.id());

    // The member may not serve yet: then the task certainly has not run.
    let printed = loop {
        match member.execute(&Print { text: "Printed".into() }).await {
            Err(error) if error.is_not_done() => tokio::time::sleep(Duration::from_millis(10)).await,
            printed => break printed?,
        }
    };
    assert_eq!(printed, id);
    let began = Instant::now();
    let delay = Duration::from_secs(10);
    let scheduled = member.schedule(delay, &Print { text: "Printed after 10 seconds".into() }).await?;
    assert_eq!(scheduled.result().await?, id);
    assert!(began.elapsed() >= delay);

    // A member leaves.
    assert!(other_group.leave().await?);
    println!("{} left the group", left.next().await?.id());
    second.close().await?;

    // A member's machine stops: it sends nothing any more, and is removed after the session timeout.
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let (_killed, _, id) = runtime.spawn(join(addresses.clone())).await??;
    assert_eq!(joined.next().await?.id(), id);
    runtime.spawn(async {
        loop {
            std::thread::park();
        }
    });
    assert_eq!(left.next().await?.id(), id);
    Runtime::shutdown_background(runtime);
    println!("{id} left the group");

    for replica in replicas {
        replica.shutdown().await?;
    }
    Ok(())
}

/// Three free ports.
fn free_addresses() -> std::io::Result<Vec<String>> {
    let listeners: Vec<TcpListener> =
        (0..3).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<_>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}
