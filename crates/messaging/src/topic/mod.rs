//! A topic: each message goes to all subscribers, in one order.
//!
//! **A message is in the log** when [`DistributedTopic::publish`] completes. Each client that has subscribed
//! before gets it, also if the leader changes meanwhile. A new subscriber gets no earlier messages, and
//! nothing is kept for a client whose session has ended.
//!
//! **All subscribers get the same messages in the same order**, from the entry of the log in which they have
//! subscribed.
//!
//! **A slow subscriber** loses its stream, which ends as
//! [lagged](atomix_resource::stream::StreamEnd::Lagged), and nothing else. Publishers do not wait for it. A
//! subscriber is slow if more than 65,536 messages or 64 MiB of them wait for the program. It is also slow if
//! 16,384 messages or 32 MiB are on their way to its client; while a server has an earlier version, 5,000 or
//! 8 MiB. [`Messages::resubscribing`] makes a stream go on after that, and after a recovery.
//!
//! **[`Delivery::Atomic`]** lets `publish` wait until the message is in the stream of each live subscriber
//! that has not lagged. It does not wait for the code that reads the stream, so a subscriber can publish too.
//! While a majority of the servers runs, a client that does not answer delays it by its session timeout at
//! most.
//!
//! ```
//! # use atomix_messaging::*;
//! # use atomix_testkit::loopback::Loopback;
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let session = Loopback::new(register(atomix_resource::Registry::new())).session();
//! # let topic = DistributedTopic::<String>::open(&session, "/news").await?;
//! // `topic` comes from `atomix.topic("/news")`.
//! let mut messages = topic.on_message().await?;
//! topic.publish("Hello world!").await?;
//! assert_eq!(messages.next().await?, "Hello world!");
//! # Ok(())
//! # }
//! ```

mod handle;
pub mod op;
mod state;
#[cfg(test)]
mod tests;
mod within;

pub use self::handle::{Delivery, DistributedTopic, MessageError, Messages};
pub use self::state::Topic;
pub use self::within::TopicWithin;
