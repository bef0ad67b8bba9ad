//! Routes for publishing and subscribing to topics.

use atomix::resource::encoding::Any;
use atomix::{Delivery, DistributedTopic, Messages};
use axum::response::Response;
use futures_util::stream::unfold;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::callers::Caller;
use crate::events::{self, Content, Event, Resume};
use crate::fences::{FenceHeader, Fences, create_fenced};
use crate::gateway::Routes;
use crate::problem::Result;
use crate::request::json::{Data, Json};
use crate::request::{At, NoParams};

type Topic = DistributedTopic<Any>;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(publish)).routes(routes!(follow_topic))
}

/// The result of publishing a message.
#[derive(Serialize, ToSchema)]
struct Published {
    /// The number of subscriptions that the message was sent to. All streams that one client has open on one
    /// server count as a single subscription.
    subscriptions: u64,
}

/// Publishes a message to the topic's current subscribers.
///
/// A slow HTTP subscriber never delays a publisher.
#[utoipa::path(post, path = "/v1/topics/messages/{*path}", tag = "topics", params(At, FenceHeader),
    request_body = Data, responses(
    (status = 200, description = "The message was published", body = Published),
))]
async fn publish(
    caller: Caller,
    At(path): At,
    _: NoParams,
    fences: Fences,
    Json(message): Json<Data>,
) -> Result<Json<Published>> {
    let (caller, fences, message) = (&caller, &fences, &message.0);
    let publish = |topic: Topic| async move {
        let topic = topic.with(Delivery::Sequential);
        if fences.are_several() {
            return Ok(fences.commit(caller, |txn| topic.within(txn).publish(message)).await?.get()?);
        }
        Ok(topic.publish(message).await?)
    };
    let subscriptions = match fences.first() {
        Some(token) => create_fenced::<Topic, _, _>(caller, &path, token, |it| publish(it.wrap())).await?,
        None => caller.create(&path, publish).await?,
    };
    Ok(Json(Published { subscriptions }))
}

/// Streams the messages that are published after the `ready` event, as `message` events.
#[utoipa::path(get, path = "/v1/topics/events/{*path}", tag = "topics", params(At, Resume), responses(
    (status = 200, description = "Server-sent events", content_type = "text/event-stream"),
))]
async fn follow_topic(caller: Caller, At(path): At, _: NoParams, resume: Resume) -> Result<Response> {
    let subscribe = async {
        let topic: Topic = caller.client().await?.open(&path).await?;
        Ok(unfold(topic.on_message().await?, |mut messages: Messages<Any>| async move {
            let message = messages.next().await.map_err(events::end_of);
            Some((message.and_then(|message| Event::new("message", &Data(message))), messages))
        }))
    };
    events::stream(caller.clone(), &format!("topic {path}"), (Content::Changes, resume), Box::pin(subscribe))
        .await
}
