//! The route that streams a map's changes.

use atomix::collections::map::Prefix;
use atomix::resource::encoding::Any;
use atomix::{MapChange, MapStream, SyncItem, WatchEnd};
use axum::response::Response;
use futures_util::StreamExt;
use futures_util::future::Either;
use futures_util::stream::unfold;
use serde::{Deserialize, Serialize};
use serde_json::json;
use utoipa::IntoParams;
use utoipa_axum::routes;

use super::batches::Batches;
use super::spelling::{hint, with_comment};
use super::{Map, key_of};
use crate::callers::Caller;
use crate::events::{self, Content, Event, Resume};
use crate::gateway::Routes;
use crate::problem::{Problem, Result};
use crate::request::json::Data;
use crate::request::{At, Params};

/// How many changes the gateway buffers for one reader with `sync=true`, before that reader gets a gap.
pub(super) const SYNC_QUEUE: usize = 8_192;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(watch_map))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Watch {
    /// Watches only this key.
    key: Option<String>,
    /// Parses `key` as JSON.
    json_key: Option<bool>,
    /// Watches only the string keys that start with this prefix.
    prefix: Option<String>,
    /// Sends a `settled` event whenever the stream pauses, and the changes so far are whole transactions.
    batches: Option<bool>,
    /// Follows `ready` and each `gap` with a `current` event for every existing entry, and then with `synced`.
    /// Can't be combined with `batches`.
    sync: Option<bool>,
}

#[derive(Serialize)]
struct Change {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Data>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Data>,
    #[serde(skip_serializing_if = "Option::is_none")]
    old: Option<Data>,
    version: u64,
}

fn event_of(change: MapChange<Any, Any>) -> Result<Event> {
    let (name, key, value, old, version) = match change {
        MapChange::Current { key, entry } => ("current", Some(key), Some(entry.value), None, entry.version),
        MapChange::Added { key, entry } => ("added", Some(key), Some(entry.value), None, entry.version),
        MapChange::Updated { key, old, new } => {
            ("updated", Some(key), Some(new.value), Some(old.value), new.version)
        }
        MapChange::Removed { key, old, version } => {
            ("removed", Some(key), None, old.map(|old| old.value), version)
        }
        MapChange::Cleared { version } => ("cleared", None, None, None, version),
    };
    let [key, value, old] = [key, value, old].map(|any| any.map(Data));
    Event::new(name, &Change { key, value, old, version: version.index().0 })
}

pub(super) fn sync_event(item: Result<SyncItem<MapChange<Any, Any>>, WatchEnd>) -> Result<Event> {
    match item {
        Ok(SyncItem::Restart) => Event::new("gap", &json!({})),
        Ok(SyncItem::Change(change)) => event_of(change),
        Ok(SyncItem::Synced) => Event::new("synced", &json!({})),
        // If this entry ended the stream, it would end every later one too, and no reader would get `synced`.
        Err(entry @ WatchEnd::Unreadable(_)) => Event::new("unreadable", &Problem::from(entry).body()),
        Err(end) => Err(end.into()),
    }
}

/// Streams changes to the map.
///
/// The events are `added`, `updated`, `removed` and `cleared`, and use the fields `key`, `value`, `old` and
/// `version`.
///
/// To keep a copy of the map, set `sync=true`. Start an empty copy at `ready` and at each `gap`, and apply all
/// events to it in order. At `synced`, the copy equals the watched keys at one point in time. An entry that
/// can't be decoded is replaced by an `unreadable` event. Such a stream is never resumed, so it starts with
/// `gap` when you reconnect.
#[utoipa::path(get, path = "/v1/maps/events/{*path}", tag = "maps", params(At, Watch, Resume), responses(
    (status = 200, description = "Server-sent events", content_type = "text/event-stream"),
))]
async fn watch_map(
    caller: Caller,
    At(path): At,
    Params(watch): Params<Watch>,
    resume: Resume,
) -> Result<Response> {
    let key = &watch.key.as_deref().map(|key| key_of(key, watch.json_key)).transpose()?;
    let prefix = watch.prefix.as_deref();
    let start = |map: Map| async move {
        match (key, prefix) {
            (None, None) => Ok(map.watch().await?),
            (Some(key), None) => Ok(map.watch_key(key).await?),
            (None, Some(prefix)) => Ok(map.watch_range(Prefix(prefix)).await?),
            (Some(_), Some(_)) => Err(Problem::malformed("`key` and `prefix` can't be used together")),
        }
    };
    let response = if watch.sync == Some(true) {
        if watch.batches == Some(true) {
            return Err(Problem::malformed("`sync` and `batches` can't be used together"));
        }
        let subscribe = async {
            let map: Map = caller.client().await?.open(&path).await?;
            // The stream's own first event, which is `ready` or `gap`, stands for the first `Restart`.
            Ok(start(map.with_queue(SYNC_QUEUE)).await?.syncing().skip(1).map(sync_event))
        };
        events::private_stream(caller.clone(), resume, Box::pin(subscribe)).await?
    } else {
        let subscribe = async {
            let map: Map = caller.client().await?.open(&path).await?;
            let changes = start(map.clone()).await?;
            Ok(if watch.batches == Some(true) {
                Either::Left(unfold(Batches::new(&map, changes), |mut batches: Batches| async move {
                    let settled = || Event::new("settled", &json!({}));
                    let event = batches.next().await.and_then(|change| change.map_or_else(settled, event_of));
                    Some((event, batches))
                }))
            } else {
                Either::Right(unfold(changes, |mut changes: MapStream<Any, Any>| async move {
                    Some((changes.next().await.map_err(Problem::from).and_then(event_of), changes))
                }))
            })
        };
        let name = format!("map {path} {watch:?}");
        events::stream(caller.clone(), &name, (Content::Changes, resume), Box::pin(subscribe)).await?
    };
    let is_misspelled = match (key, watch.json_key) {
        (Some(key), None) => Box::pin(hint(&caller, &path, key)).await.is_some(),
        _ => false,
    };
    Ok(if is_misspelled { with_comment(response) } else { response })
}
