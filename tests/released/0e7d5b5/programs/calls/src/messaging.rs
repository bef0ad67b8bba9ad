//! Topics, and the message bus.

use atomix::{BusError, Delivery, DistributedMessageBus, DistributedTopic, MessageError, Messages, StreamEnd};

use crate::{MS, Result, address, dev};

pub async fn all() -> Result {
    let cluster = dev(1).await?;
    let (ada, bob) = (cluster.client().await?, cluster.client().await?);

    let topic: DistributedTopic<String> = ada.topic("/news").await?;
    assert_eq!(topic.publish("unheard").await?, 0);
    let mut messages: Messages<String> = bob.topic("/news").await?.on_message().await?;
    assert_eq!((topic.publish("one").await?, topic.subscriptions().await?), (1, 1));
    topic.with(Delivery::Atomic).publish("two").await?;
    assert_eq!([messages.next().await?, messages.next().await?], ["one", "two"]);

    let (bus, theirs): (DistributedMessageBus, _) = (ada.bus("/bus").await?, bob.bus("/bus").await?);
    let own = address();
    assert_eq!(bus.open(&own).await?, own);
    theirs.open(&address()).await?;
    let mut consumer = bus.consumer::<String, usize>("length").await?;
    tokio::spawn(async move {
        while let Ok(request) = consumer.next().await {
            let length = request.message().len();
            request.reply(&length).expect("a small answer");
        }
    });
    let length: usize = theirs.producer("length").with_timeout(30_000 * MS).send("four").await?;
    assert_eq!(length, 4);
    let error = theirs.producer("other").send::<str, usize>("x").await.expect_err("no consumer");
    assert!(matches!(error, BusError::NoConsumer(_)) && error.is_not_done() && !error.is_unknown());

    bob.close().await?;
    assert_eq!(messages.next().await, Err(MessageError::Ended(StreamEnd::Ended)));
    Ok(cluster.shutdown().await?)
}
