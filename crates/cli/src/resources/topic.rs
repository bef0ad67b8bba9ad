//! `atomix topic`.

use atomix::Atomix;
use atomix::messaging::{Delivery, DistributedTopic, Messages};
use atomix::resource::encoding::Any;

use crate::args::{At, ResourceQuery, Topic, ValueAt};
use crate::client::session;
use crate::exit::{Result, failure, print};
use crate::output::text::field;
use crate::resources::holders::Awaited;
use crate::resources::values::read;

type AnyTopic = DistributedTopic<Any>;

/// Runs `atomix topic`.
pub(crate) async fn run(args: Topic) -> Result {
    match args {
        Topic::Publish { value: ValueAt { at, value, json, .. }, atomic } => {
            let message = read(value.as_deref(), None, json)?;
            let publish = async |atomix: &Atomix| publish(atomix, &at, &message, atomic).await.map(print);
            session::with(&at.cluster, publish).await
        }
        Topic::Follow(ResourceQuery { at, json }) => {
            let open = async |topic: AnyTopic| Ok(topic.on_message().await?);
            let line = |message| field(&message, json);
            let next = async |messages: &mut Messages<Any>| messages.next().await.map(line);
            at.follow(["following", "follow it again"], false, open, next).await
        }
    }
}

/// Publishes a message, and returns the number of subscriptions that it was sent to.
pub(super) async fn publish(atomix: &Atomix, at: &At, message: &Any, is_atomic: bool) -> Result<u64> {
    let delivery = if is_atomic { Delivery::Atomic } else { Delivery::Sequential };
    let topic = atomix.get::<AnyTopic>(&at.path).await?.with(delivery);
    let sent = async {
        let sent = topic.publish(message);
        if is_atomic { Awaited::Watchers.announced(atomix, &at.path, sent).await } else { sent.await }
    };
    // An unresponsive subscriber can delay an atomic message for a long time.
    let sent = tokio::time::timeout(at.cluster.timeout, sent);
    let late = "not all subscribers confirmed the message in time; it may still have been delivered";
    Ok(sent.await.map_err(|_| failure!(OutcomeUnknown, "{late}"))??)
}
