//! The operations and events of a topic. Wire format: a released operation never changes, and a new one gets
//! the next number.

use atomix_resource::{Bytes, Sequence, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The operations of a topic.
    pub struct TopicOperations;
    commands {
        /// Sends a message to all subscriptions, and replies how many these are. With `is_atomic`, their
        /// clients acknowledge it at once.
        1: Publish(message: Bytes, is_atomic: bool) -> u64 [without_data, in_transactions],
        /// Subscribes the caller to later messages.
        2: Subscribe() -> () [for_readers],
        /// Ends a [`Subscribe`] made by the same instance.
        3: Unsubscribe(subscription: Sequence) -> () [for_readers, frees],
    }
    queries {
        /// Returns the number of subscriptions.
        4: Subscriptions() -> u64,
    }
    close { 5 }
}

/// The events for subscribers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicEvent {
    /// A message.
    Message(Bytes),
    /// The topic is being deleted.
    Deleted,
}
