//! A topic with two subscribers: each message goes to both, in one order. Then one client sends a request to
//! the other over a message bus.
//!
//! ```text
//! cargo run -p example-messages
//! ```

use atomix::{Atomix, Cluster, Delivery, DistributedTopic};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[tokio::main]
async fn main() -> Result<()> {
    let cluster = Cluster::dev(3).await?;
    let client = || Atomix::builder().recover().connect(cluster.addresses());

    // Resources are opened by their path. The leading slash is optional.
    let (first, second) = (client().await?, client().await?);
    let topic: DistributedTopic<String> = first.topic("topic").await?;
    let mut messages = topic.on_message().await?;
    let mut others = second.topic::<String>("topic").await?.on_message().await?;

    // The message is in the log when this completes, and goes to all subscribers.
    assert_eq!(topic.publish("Hello world!").await?, 2);
    println!("Published message!");
    println!("Got message: {}", messages.next().await?);

    // This completes when each live subscriber has the message.
    topic.with(Delivery::Atomic).publish("Hello again!").await?;
    assert_eq!([others.next().await?, others.next().await?], ["Hello world!", "Hello again!"]);
    println!("Got message: {}", messages.next().await?);

    // Each client listens at an address of its own. When `open` completes, all other clients know the address.
    let (bus, other) = (first.bus("bus").await?, second.bus("bus").await?);
    bus.open("127.0.0.1:0").await?;
    other.open("127.0.0.1:0").await?;

    // Requests go from client to client. When `consumer` completes, all others know the name.
    let mut consumer = bus.consumer::<String, String>("foo").await?;
    tokio::spawn(async move {
        while let Ok(request) = consumer.next().await {
            request.reply(&"world!".into())?;
        }
        Ok::<(), atomix::BusError>(())
    });
    let answer: String = other.producer("foo").send("hello").await?;
    println!("hello {answer}");
    assert_eq!(answer, "world!");

    cluster.shutdown().await?;
    Ok(())
}
