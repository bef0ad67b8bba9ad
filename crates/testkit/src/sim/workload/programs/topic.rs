//! A workload for topics, which checks that all subscribers receive the messages in the same order, without
//! gaps or duplicates.

use atomix_messaging::{Delivery, DistributedTopic};

use super::{Pass, TOPIC, User};
use crate::sim::checks::Invariant;

/// Number of messages before a client opens the topic again.
const ROUNDS: usize = 12;

impl User {
    /// Publishes unique messages.
    pub(super) async fn publish(&mut self) -> Pass {
        let topic = DistributedTopic::<u64>::open(&self.session, TOPIC).await?;
        for _ in 0..ROUNDS {
            let delivery = if self.random.chance(0.3) { Delivery::Atomic } else { Delivery::Sequential };
            let message = self.random.next();
            let sent = self.patiently(topic.with(delivery).publish(&message)).await;
            if matches!(sent, Some(Err(_))) || self.think().await.is_err() {
                break;
            }
        }
        topic.subscriptions().await?;
        Ok(())
    }

    /// Subscribes for a while.
    pub(super) async fn subscribe(&mut self) -> Pass {
        let restores = self.results.lock().restores;
        let topic = DistributedTopic::<u64>::open(&self.session, TOPIC).await?;
        let mut messages = topic.on_message().await?;
        let mut last = None;
        // Both messages were published in this order, so the first one must arrive before the second.
        let own = [self.random.next(), self.random.next()];
        let are_sent = topic.publish(&own[0]).await.is_ok() && topic.publish(&own[1]).await.is_ok();
        let mut has_first = !are_sent;
        for _ in 0..ROUNDS {
            let Some(Ok(message)) = self.patiently(messages.next()).await else { break };
            if let Some(last) = last.replace(message) {
                let next = *self.results.lock().successors.entry((restores, last)).or_insert(message);
                check!(
                    Invariant::ResourceGuarantees,
                    last != message && next == message,
                    "{message} after {last}; others: {next}"
                )?;
            }
            has_first |= message == own[0];
            check!(
                Invariant::ResourceGuarantees,
                message != own[1] || has_first,
                "message {own:?}: the first is missing"
            )?;
        }
        Ok(())
    }
}
