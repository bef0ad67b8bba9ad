//! The operations and events of a topic.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation takes
//! the next unused number.

use atomix_resource::{Bytes, Sequence, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The set of commands and queries that a topic supports.
    pub struct TopicOperations;
    commands {
        /// Sends a message to all subscriptions and returns how many there are. If `is_atomic` is set, the
        /// subscribers' clients acknowledge the message immediately.
        1: Publish(message: Bytes, is_atomic: bool) -> u64 [without_data, in_transactions],
        /// Subscribes the caller to future messages.
        2: Subscribe() -> () [for_readers],
        /// Cancels a [`Subscribe`]. Both commands must be sent through the same resource instance.
        3: Unsubscribe(subscription: Sequence) -> () [for_readers, frees],
    }
    queries {
        /// Returns the number of subscriptions.
        4: Subscriptions() -> u64,
    }
    close { 5 }
}

/// An event that a topic sends to its subscribers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicEvent {
    /// A message was published. Contains the encoded message.
    Message(Bytes),
    /// The topic is being deleted.
    Deleted,
}
