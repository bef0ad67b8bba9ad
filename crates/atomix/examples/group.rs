//! Uses a group for service discovery. A coordinator watches members join and leave, and asks each new member
//! to run a task.
//!
//! Run it with `cargo run --example group`.

use std::time::Duration;

use atomix::{Cluster, Task, Tasks};
use serde::{Deserialize, Serialize};

/// The task to run. Only its data is sent, so the caller and the member must both know this type.
#[derive(Serialize, Deserialize)]
struct Greet(String);

impl Task for Greet {
    const NAME: &'static str = "greet";
    type Output = String;
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cluster = Cluster::dev(3).await?; // three servers in this process
    let coordinator = cluster.client().await?.group::<String>("/workers").await?;
    let mut joined = coordinator.on_join().await?;
    let mut left = coordinator.on_leave().await?;

    for name in ["ada", "bob"] {
        let worker = cluster.client().await?;
        let group = worker.group::<String>("/workers").await?;
        let tasks = Tasks::new().on(move |Greet(text)| async move { format!("{name} has heard {text:?}") });
        // Start serving before joining, because tasks can arrive as soon as other clients see the member.
        tokio::spawn(group.serve(tasks));
        let _membership = group.join_with(&name.to_owned()).await?;

        let member = joined.next().await?;
        println!("{} has joined", member.data()?);
        println!("{}", member.execute(&Greet("welcome".into())).await?);
        let later = member.schedule(Duration::from_millis(100), &Greet("goodbye".into())).await?;
        println!("{}", later.result().await?);

        // A member that crashes also leaves the group, but only once its session times out.
        worker.close().await?;
        println!("{} has left", left.next().await?.data()?);
    }
    Ok(cluster.shutdown().await?)
}

#[test]
fn runs() -> anyhow::Result<()> {
    main()
}
