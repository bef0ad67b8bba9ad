//! Contract rows for topics.

use atomix::{Delivery, DistributedTopic};

use crate::contract::frame::{Item, Table, TableOf, burst, burst_calls};

pub(super) fn topic() -> Table {
    let table = TableOf::new(async |x| x.atomix.topic::<Item>(&x.path).await)
        .claims(async |topic, _| Ok(topic.subscriptions().await?))
        .reader(async |topic, _| {
            let mut messages = topic.on_message().await?;
            loop {
                messages.next().await?;
            }
        })
        .order(async |topic, _| {
            let mut messages = topic.on_message().await?;
            let publish = burst(&**topic, async |topic: &DistributedTopic<Item>, n| {
                Ok(topic.publish(&Item::from(n)).await?)
            });
            let read = async {
                let mut numbers = Vec::new();
                for _ in 0..burst_calls() {
                    numbers.push(messages.next().await?.number());
                }
                Ok(numbers)
            };
            Ok(tokio::try_join!(publish, read)?.1)
        });
    rows!(table, |topic, x| {
        DistributedTopic {
            calls publish: topic.publish(&x.value()).await?;
            calls with: topic.with(Delivery::Atomic).publish(&x.value()).await?;
            calls on_message: topic.on_message().await?;
            calls subscriptions: topic.subscriptions().await?;
        }
        Messages {
            calls next: { let mut messages = topic.on_message().await?; topic.publish(&x.value()).await?; messages.next().await? };
            calls resubscribing: { let mut messages = topic.on_message().await?.resubscribing(); topic.publish(&x.value()).await?; messages.next().await? };
            waits next: topic.on_message().await?.next().await?;
        }
    })
}
