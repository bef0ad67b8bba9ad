//! Checks that each problem with topics or the message bus produces the right error, and doesn't disturb
//! other clients.

use std::time::Duration;

use atomix::{Atomix, BusError, Cluster, DistributedMessageBus, DistributedTopic, MessageError, StreamEnd};
use tokio::task::JoinSet;

/// Two clients that go on working while other clients have problems.
struct Others {
    topic: DistributedTopic<String>,
    messages: atomix::Messages<String>,
    bus: DistributedMessageBus,
}

impl Others {
    async fn new(cluster: &Cluster) -> Self {
        let (one, two) = (client(cluster).await, client(cluster).await);
        let topic = one.topic("/news").await.expect("opens");
        let messages = two.topic("/news").await.expect("opens").on_message().await.expect("subscribed");
        let bus = open_bus(&one).await;
        let mut consumer = open_bus(&two).await.consumer::<String, String>("work").await.expect("registered");
        tokio::spawn(async move {
            while let Ok(request) = consumer.next().await {
                request.reply(&"done".into()).expect("sent");
            }
        });
        Others { topic, messages, bus }
    }

    /// Prints the error of another client, and checks that these two still publish and answer.
    async fn go_on(&mut self, problem: &str, error: &dyn std::fmt::Display) {
        println!("{problem}: {error}");
        self.topic.publish(problem).await.expect("published");
        while self.messages.next().await.expect("a message") != problem {}
        assert_eq!(self.bus.producer("work").send("").await, Ok("done".to_owned()));
    }
}

async fn client(cluster: &Cluster) -> Atomix {
    Atomix::builder()
        .session_timeout(Duration::from_secs(60))
        .connect(cluster.addresses())
        .await
        .expect("connected")
}

async fn open_bus(client: &Atomix) -> DistributedMessageBus {
    let bus = client.bus("/bus").await.expect("opens");
    bus.open("127.0.0.1:0").await.expect("listens");
    bus
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_problem_has_its_error_and_all_other_work_goes_on() {
    let cluster = Cluster::dev(1).await.expect("the cluster starts");
    let mut others = Others::new(&cluster).await;
    let client = client(&cluster).await;

    let topic: DistributedTopic<String> = client.topic("/pictures").await.expect("opens");
    let mut slow = topic.on_message().await.expect("subscribed");
    let picture = "x".repeat(1_000_000);
    for _ in 0..70 {
        topic.publish(&picture).await.expect("published");
    }
    let lagged = loop {
        if let Err(end) = slow.next().await {
            break end;
        }
    };
    assert_eq!(lagged, MessageError::Ended(StreamEnd::Lagged));
    others.go_on("a slow subscriber", &lagged).await;

    let bus = open_bus(&client).await;
    let _idle = bus.consumer::<(), ()>("idle").await.expect("registered");
    let producer = others.bus.producer("idle").with_timeout(Duration::from_secs(1)).with_buffer(10_000);
    let mut asked: JoinSet<Result<(), BusError>> = JoinSet::new();
    for _ in 0..100 {
        asked.spawn(producer.send(&()));
    }
    let first = asked.join_next().await.expect("one is left").expect("no panic").expect_err("not handled");
    assert_eq!(first, BusError::Busy);
    others.go_on("a full buffer of a producer", &first).await;

    let large = "x".repeat((2 << 20) + 1);
    let error = bus.producer("work").send::<_, String>(&large).await.expect_err("too large");
    assert!(matches!(error, BusError::TooLarge(_)), "{error}");
    others.go_on("a request above the limit", &error).await;
    let error = others.topic.publish(&large).await.expect_err("too large");
    assert!(error.is_not_done(), "{error}");
    others.go_on("a message above the limit", &error).await;

    let error = bus.producer("missing").send::<_, ()>(&()).await.expect_err("no consumer");
    assert_eq!(error, BusError::NoConsumer("missing".into()));
    others.go_on("a name without consumers", &error).await;

    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("bound").to_string();
    let other = client.bus("/other").await.expect("opens");
    let error = other.open(&address).await.expect_err("in use");
    assert!(matches!(error, BusError::CannotListen(_)), "{error}");
    others.go_on("an address in use", &error).await;
}
