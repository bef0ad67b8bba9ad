//! A publish/subscribe topic, which delivers each message to all current subscribers in the same order.
//!
//! ```
//! # use atomix_messaging::*;
//! # use atomix_testkit::loopback::Loopback;
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let session = Loopback::new(register(atomix_resource::Registry::new())).session();
//! # let topic = DistributedTopic::<String>::open(&session, "/news").await?;
//! // In a real application, you would get `topic` from `atomix.topic("/news")`.
//! let mut messages = topic.on_message().await?;
//! topic.publish("Hello world!").await?;
//! assert_eq!(messages.next().await?, "Hello world!");
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! When [`DistributedTopic::publish`] completes, the message is committed to the log. Every client that
//! subscribed before the message was published receives it, even if the leader changes. All subscribers
//! receive the same messages in the same order, each starting from the point in the log at which it
//! subscribed.
//!
//! A topic doesn't store messages for later. A new subscriber doesn't receive earlier messages, and nothing
//! is kept for a client whose session has ended.
//!
//! # Waiting for delivery
//!
//! By default, `publish` doesn't wait for subscribers. With [`Delivery::Atomic`], it waits until the message
//! is in the stream of every live subscriber that hasn't lagged. It doesn't wait for your code to read the
//! message, so it is safe to publish from the task that reads the stream.
//!
//! An unresponsive client delays such a `publish` by at most its session timeout, as long as a majority of
//! the servers is running.
//!
//! # Slow subscribers
//!
//! Publishers don't wait for a subscriber that falls behind. Instead, the subscriber's stream closes with
//! [`Lagged`](atomix_resource::stream::StreamEnd::Lagged), and the rest of its session is unaffected. A
//! subscriber lags in either of these cases:
//!
//! - More than 65,536 messages, or 64 MiB of messages, are waiting for the application to read them.
//! - 16,384 messages, or 32 MiB of messages, are in flight to its client. While a server still runs an older
//!   version of Atomix, these limits are 5,000 messages and 8 MiB.
//!
//! Use [`Messages::resubscribing`] to subscribe again automatically after the stream lags or the client
//! recovers its session.

mod handle;
#[doc(hidden)]
pub mod op;
mod state;
#[cfg(test)]
mod tests;
mod within;

pub use self::handle::{Delivery, DistributedTopic, MessageError, Messages};
pub use self::state::Topic;
pub use self::within::TopicWithin;
