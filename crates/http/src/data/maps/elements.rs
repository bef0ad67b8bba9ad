//! What the routes for sets and multimaps share.
//!
//! Both are stored as a map whose values are all `null`. That map's keys are the *elements*: a set's values,
//! or a multimap's pairs as `[key, value]`.
//!
//! Callers add and remove elements with transactions, so these routes only cover what a transaction can't do.
//! That includes looking up an element without the permission to create its resource.

use std::future::ready;
use std::ops::Bound;

use atomix::collections::map::{KeyRange, range_versioned};
use atomix::collections::tables::{Span, Table};
use atomix::resource::encoding::Any;
use atomix::resource::idempotency::Keyable;
use atomix::resource::text::brief;
use atomix::resource::{Handle, ResourceHandle};
use atomix::{MapChange, ResourceError, SyncItem};
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::StreamExt;
use serde::Serialize;
use serde_json::json;
use utoipa::ToSchema;

use super::ranges::{PAGE_BYTES, cursor, page_limit};
use super::watch::{SYNC_QUEUE, sync_event};
use super::{Map, fenced, problem};
use crate::callers::{Caller, Plain};
use crate::data::{Lifetime, time_to_live};
use crate::events::{self, Content, Event, Resume};
use crate::fences::Fences;
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json, parse};

/// A handle to a set or a multimap.
pub(super) trait Elements: Plain + Keyable {
    fn table(self) -> Handle<Table>;

    /// Converts a stored element to the form in which callers see it.
    fn show(element: Any) -> Element;

    fn into_map(self) -> Map {
        Map::from_handle(self.table())
    }
}

/// A value of a set, or a key-value pair of a multimap.
#[derive(Serialize, ToSchema)]
pub(super) struct Element {
    /// The key, which only a multimap has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<Data>,
    pub(super) value: Data,
}

/// A page of a set's values or of a multimap's pairs, in sorted order.
#[derive(Default, Serialize, ToSchema)]
pub(super) struct ElementPage {
    entries: Vec<Element>,
    /// Pass this as `page` to get the next page. `null` on the last page.
    #[schema(required)]
    next: Option<String>,
}

/// A range of elements. The default is all of them.
#[derive(Clone, Debug, Default)]
pub(super) struct Selection(pub(super) Span);

impl KeyRange for Selection {
    fn span(&self) -> Result<Span, ResourceError> {
        Ok(self.0.clone())
    }
}

/// Parses the query parameter `name`, which contains JSON.
pub(super) fn parameter(name: &str, text: &str) -> Result<Any> {
    parse(&format!("`{name}`"), text).map(|Data(any)| any)
}

/// One element of the resource at `path`, which may or may not be present.
pub(super) struct Target {
    pub(super) caller: Caller,
    pub(super) path: String,
    pub(super) element: Any,
}

impl Target {
    fn absent(&self) -> Problem {
        Problem::new(Code::NotFound, format!("{} doesn't contain {}", self.path, brief(&self.element)))
    }

    fn found(&self, is_found: Option<bool>) -> Result<StatusCode> {
        if is_found == Some(true) { Ok(StatusCode::NO_CONTENT) } else { Err(self.absent()) }
    }

    pub(super) async fn contains<E: Elements>(self) -> Result<StatusCode> {
        let element = &self.element;
        let contains = |all: E| async move { Ok(all.into_map().contains_key(element).await?) };
        self.found(self.caller.find(&self.path, contains).await?)
    }

    pub(super) async fn ttl<E: Elements>(self) -> Result<Json<Lifetime>> {
        let element = &self.element;
        let read = |all: E| async move { Ok(all.into_map().ttl(element).await?) };
        let ttl = self.caller.find(&self.path, read).await?;
        ttl.and_then(Lifetime::of).map(Json).ok_or_else(|| self.absent())
    }

    pub(super) async fn set_ttl<E: Elements>(self, new: Lifetime, fences: &Fences) -> Result<StatusCode> {
        let (element, ttl) = (&self.element, time_to_live(new.ttl_ms)?);
        let renew = |all: E| async move {
            let map = all.into_map();
            fences.check_others(|txn| _ = map.within(txn).require_present(element)).await?;
            let map = fenced(map, fences);
            match ttl {
                Some(ttl) => map.renew(element, ttl).await.map_err(problem),
                None => map.persist(element).await.map_err(problem),
            }
        };
        self.found(self.caller.find(&self.path, renew).await?)
    }
}

pub(super) async fn count<E: Elements>(caller: &Caller, path: &str) -> Result<Json<u64>> {
    let count = |all: E| async move { Ok(all.into_map().len().await?) };
    Ok(Json(caller.find(path, count).await?.unwrap_or(0)))
}

pub(super) async fn list<E: Elements>(
    caller: &Caller,
    path: &str,
    Selection(mut span): Selection,
    limit: Option<u64>,
    page: Option<String>,
) -> Result<Json<ElementPage>> {
    let limit = page_limit(limit)?;
    if let Some(page) = page {
        let rest = (Bound::Excluded(cursor::decode(&page)?), Bound::<Any>::Unbounded).span()?;
        span.from = span.from.max(rest.from);
    }
    let read = |all: E| read_page(all.into_map(), Selection(span.clone()), limit, E::show);
    Ok(Json(caller.find(path, read).await?.unwrap_or_default()))
}

async fn read_page(
    map: Map,
    selection: Selection,
    limit: u64,
    show: fn(Any) -> Element,
) -> Result<ElementPage> {
    // Read one extra element to find out whether there is another page.
    let mut stored = range_versioned(&map, selection).limit(limit + 1);
    let (mut elements, mut bytes, mut next) = (Vec::new(), 0, None);
    while let Some(entry) = stored.next().await {
        let (element, _) = entry?;
        if let Some(last) = elements.last()
            && (elements.len() as u64 == limit || bytes >= PAGE_BYTES)
        {
            next = Some(cursor::encode(last)?);
            break;
        }
        bytes += element.to_string().len();
        elements.push(element);
    }
    Ok(ElementPage { entries: elements.into_iter().map(show).collect(), next })
}

/// Returns `None` if an element was only written again, which resets its TTL.
fn event_of(change: MapChange<Any, Any>, show: fn(Any) -> Element) -> Option<Result<Event>> {
    let (name, element) = match change {
        MapChange::Current { key, .. } => ("current", key),
        MapChange::Added { key, .. } => ("added", key),
        MapChange::Removed { key, .. } => ("removed", key),
        MapChange::Cleared { .. } => return Some(Event::new("cleared", &json!({}))),
        MapChange::Updated { .. } => return None,
    };
    Some(Event::new(name, &show(element)))
}

pub(super) async fn watch<E: Elements>(
    caller: &Caller,
    path: &str,
    selection: Selection,
    sync: Option<bool>,
    resume: Resume,
) -> Result<Response> {
    let name = format!("{} {path} {selection:?}", std::any::type_name::<E>());
    let show: fn(Any) -> Element = E::show;
    let open = async { Ok::<_, Problem>(caller.client().await?.open::<E>(path).await?.into_map()) };
    if sync == Some(true) {
        let subscribe = async move {
            let changes = open.await?.with_queue(SYNC_QUEUE).watch_range(selection).await?;
            // The stream's own first event, which is `ready` or `gap`, stands for the first `Restart`.
            Ok(changes.syncing().skip(1).filter_map(move |item| {
                ready(match item {
                    Ok(SyncItem::Change(change)) => event_of(change, show),
                    marker => Some(sync_event(marker)),
                })
            }))
        };
        return events::private_stream(caller.clone(), resume, Box::pin(subscribe)).await;
    }
    let subscribe = async move {
        Ok(open.await?.watch_range(selection).await?.filter_map(move |change| {
            ready(match change {
                Ok(change) => event_of(change, show),
                Err(end) => Some(Err(Problem::from(end))),
            })
        }))
    };
    events::stream(caller.clone(), &name, (Content::Changes, resume), Box::pin(subscribe)).await
}
