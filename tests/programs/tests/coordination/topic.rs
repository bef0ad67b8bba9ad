//! Checks that a topic's subscribers receive all messages in the same order, even under faults.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use atomix::{Atomix, Delivery, DistributedTopic, MessageError, Session, SessionState, StreamEnd};
use atomix_programs::simulate_known;
use atomix_sim::{Result, mark, now};
use tokio::time::sleep;

use crate::coordination::client::{Client, at_once, exercise, expect, lasts_until};
use crate::coordination::ledger::{Ledger, Message};
use crate::coordination::succession::Succession;

const MARKS: &[&str] =
    &["topic.publish", "topic.publish_atomic", "topic.on_message", "topic.subscriptions", "topic.ended"];

#[test]
fn subscribers_get_all_messages_in_one_order() {
    simulate_known(MARKS, 10, &[49], |world| exercise(world, Model::default(), program, audit));
}

type Topic = DistributedTopic<Message>;

#[derive(Default)]
struct Model {
    ledger: Ledger,
    order: Succession,
    /// The messages whose `publish` has completed.
    published: RefCell<BTreeMap<u64, Delivery>>,
}

async fn program(client: &Client, model: &Model) -> Result {
    let topic: Topic = client.atomix.topic("/topic").await?;
    assert_eq!(topic.path(), "/topic");
    let activities = async {
        tokio::join!(
            client.repeat("publish", async || publish(client, model, &topic, Delivery::Sequential)
                .await
                .map(drop)),
            client.repeat("publish atomically", async || publish(client, model, &topic, Delivery::Atomic)
                .await
                .map(drop)),
            client.repeat("subscribe", async || subscribe(client, model, &topic).await),
        )
    };
    client.run(activities).await
}

/// Checks that dropped streams and ended sessions have left no subscription.
async fn audit(atomix: &Atomix, _: &Model) -> Result {
    let subscriptions = atomix.topic::<Message>("/topic").await?.subscriptions().await?;
    mark("topic.subscriptions");
    expect("subscriptions", subscriptions, 0)
}

/// Publishes some messages at once. Returns the number of the last one.
async fn publish(client: &Client, model: &Model, topic: &Topic, delivery: Delivery) -> Result<u64> {
    let topic = topic.with(delivery);
    let messages = (0..client.burst()).map(|_| model.ledger.draw(client));
    let calls: Vec<_> = messages.map(|message| (message.number, topic.publish(&message))).collect();
    let mut last = 0;
    for (number, call) in calls {
        call.await.map_err(|error| model.ledger.failed(number, error))?;
        model.published.borrow_mut().insert(number, delivery);
        mark(if delivery == Delivery::Atomic { "topic.publish_atomic" } else { "topic.publish" });
        last = number;
    }
    Ok(last)
}

/// Reads messages for a while, and then up to one of its own. The stream must have all that came before.
async fn subscribe(client: &Client, model: &Model, topic: &Topic) -> Result {
    let session = client.session().await?;
    let excluded = model.published.borrow().keys().copied().collect();
    let Some(mut messages) = client.impatiently(topic.on_message()).await.transpose()? else { return Ok(()) };
    let first = model.ledger.len();
    let mut reader = Reader { model, session: &*session, excluded, received: BTreeSet::new(), last: None };
    let end = now() + client.reading_time();
    while now() < end || session.state() == SessionState::Suspended {
        sleep(client.millis(0..100)).await;
        while let Some(message) = at_once(messages.next()).await {
            reader.take(message)?;
        }
        if lasts_until(&*session) > now() {
            let published = model.published.borrow();
            let atomic = published.range(first..).filter(|(_, delivery)| **delivery == Delivery::Atomic);
            atomic.for_each(|(number, _)| reader.assert_has(*number));
        }
    }
    let before: Vec<u64> = model.published.borrow().range(first..).map(|(number, _)| *number).collect();
    let own = publish(client, model, topic, Delivery::Sequential).await?;
    while reader.last != Some(own) {
        reader.take(messages.next().await)?;
    }
    before.into_iter().for_each(|number| reader.assert_has(number));
    mark("topic.on_message");
    Ok(())
}

/// The checks of one stream.
struct Reader<'a> {
    model: &'a Model,
    session: &'a dyn Session,
    /// The messages that were published before the subscription.
    excluded: BTreeSet<u64>,
    received: BTreeSet<u64>,
    last: Option<u64>,
}

impl Reader<'_> {
    fn take(&mut self, message: Result<Message, MessageError>) -> Result {
        let Model { ledger, order, .. } = self.model;
        match &message {
            Ok(message @ Message { number, .. }) => {
                assert!(!self.excluded.contains(number), "message {number} is older than the subscription");
                assert!(self.received.insert(*number), "message {number} arrives twice");
                ledger.deliver(message);
                order.record(&mut self.last, *number);
            }
            Err(MessageError::Ended(StreamEnd::Ended)) if self.session.state().is_final() => {
                mark("topic.ended")
            }
            Err(MessageError::Ended(StreamEnd::Lagged))
                if ledger.len() > 5_000 || ledger.bytes() > 8 << 20 => {}
            Err(error) => panic!("the stream fails without a cause: {error}"),
        }
        Ok(message.map(drop)?)
    }

    fn assert_has(&self, number: u64) {
        assert!(self.received.contains(&number), "message {number} is missing");
    }
}
