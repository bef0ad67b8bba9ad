//! A membership group of three clients. The members see each other join and leave, and run tasks for each
//! other, at once and after 10 seconds. When one member is killed, the others see it leave.
//!
//! ```text
//! cargo run -p example-group
//! ```

use std::time::{Duration, Instant};

use atomix::coordination::group::{Task, Tasks};
use atomix::{Address, Atomix, Cluster, DistributedMembershipGroup};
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
    /// The id of the member that has printed the text.
    type Output = String;
}

/// Connects, joins the group, and runs tasks for the others.
async fn join(servers: Vec<Address>) -> Result<(Atomix, DistributedMembershipGroup, String)> {
    let builder = Atomix::builder().session_timeout(SESSION_TIMEOUT).recover();
    let atomix = builder.connect(servers).await?;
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
    let cluster = Cluster::dev(3).await?;
    let addresses = cluster.addresses();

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

    cluster.shutdown().await?;
    Ok(())
}
