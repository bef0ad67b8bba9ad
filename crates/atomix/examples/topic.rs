//! Publishes messages to a topic. Every subscriber receives every message, in the same order.
//!
//! Run it with `cargo run --example topic`.

use atomix::{Cluster, Delivery};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cluster = Cluster::dev(3).await?; // three servers in this process
    let mut subscribers = Vec::new();
    for name in ["ada", "bob"] {
        let news = cluster.client().await?.topic::<String>("/news").await?;
        subscribers.push((name, news.on_message().await?));
    }

    let news = cluster.client().await?.topic::<String>("/news").await?;
    // By default, `publish` returns once the message is in the cluster's log.
    println!("published to {} subscribers", news.publish("hello").await?);
    // With atomic delivery, `publish` returns once every live subscriber has received the message.
    news.with(Delivery::Atomic).publish("hello again").await?;

    for (name, mut messages) in subscribers {
        let received = [messages.next().await?, messages.next().await?];
        println!("{name} has received {received:?}");
        assert_eq!(received, ["hello", "hello again"]);
    }
    Ok(cluster.shutdown().await?)
}

#[test]
fn runs() -> anyhow::Result<()> {
    main()
}
