//! Event streams whose source stores the events and gives them their IDs, so that they need no feed.
//!
//! The response asks the source for a batch only after it has sent the previous one. A stalled reader
//! therefore costs one batch, for however long it stalls.

use std::convert::Infallible;
use std::fmt::{Display, Write};
use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream::{BoxStream, unfold};
use futures_util::{Stream, StreamExt};
use tokio::sync::OwnedSemaphorePermit;

use super::reader::{CHUNK_BYTES, COMMENT, HEADERS, RETRY};
use super::ring::{Charge, end_data};
use super::{Budget, Event};
use crate::callers::Caller;
use crate::json::Style;
use crate::problem::Result;

/// A batch is full at this size. Only its last event can make it larger.
const BATCH_BYTES: usize = 16 << 10;

/// Events that are ready to be sent. An empty batch becomes a heartbeat.
#[derive(Default)]
pub(crate) struct Batch {
    text: String,
    last_id: String,
}

impl Batch {
    pub(crate) fn push(&mut self, Event { name, data, .. }: &Event, id: impl Display) {
        self.last_id = id.to_string();
        // Writing to a string can't fail.
        let _ = write!(self.text, "event: {name}\ndata: {data}\nid: {}\n\n", self.last_id);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.text.len() >= BATCH_BYTES
    }
}

/// Responds with an event stream. `open` returns the first batch, and the source of all others.
pub(crate) async fn pulled_stream<S>(
    caller: &Caller,
    open: impl Future<Output = Result<(Batch, S)>>,
) -> Result<Response>
where
    S: Stream<Item = Result<Batch>> + Send + 'static,
{
    let budget = caller.shared.events.clone();
    let place = budget.admit_reader()?;
    let (mut first, source) = open.await?;
    first.text.insert_str(0, RETRY);
    let (source, unsent, last_id) = (Some(source.boxed()), Bytes::new(), String::new());
    let mut reader = Reader { source, unsent, last_id, budget, charge: None, _place: place };
    reader.unsent = reader.accept(first)?;
    let style = Style::current();
    let chunks = unfold(reader, move |mut reader| {
        style.scope(async move { Some((Ok::<_, Infallible>(reader.next().await?), reader)) })
    });
    Ok((HEADERS, Body::from_stream(chunks)).into_response())
}

struct Reader {
    /// `None` once the source has failed.
    source: Option<BoxStream<'static, Result<Batch>>>,
    /// The rest of the current batch.
    unsent: Bytes,
    last_id: String,
    budget: Arc<Budget>,
    /// Counts the current batch toward the budget if it has a large event.
    charge: Option<Charge>,
    _place: OwnedSemaphorePermit,
}

impl Reader {
    async fn next(&mut self) -> Option<Bytes> {
        if self.unsent.is_empty() {
            (self.unsent, self.charge) = (Bytes::new(), None);
            let batch = self.source.as_mut()?.next().await?;
            self.unsent = batch.and_then(|batch| self.accept(batch)).unwrap_or_else(|problem| {
                self.source = None;
                format!("event: end\ndata: {}\nid: {}\n\n", end_data(&problem.of_read()), self.last_id).into()
            });
        }
        // Copy the chunk, so that the connection doesn't keep a batch alive that no longer counts.
        Some(Bytes::copy_from_slice(&self.unsent.split_to(self.unsent.len().min(CHUNK_BYTES))))
    }

    fn accept(&mut self, Batch { text, last_id }: Batch) -> Result<Bytes> {
        if text.is_empty() {
            return Ok(Bytes::from_static(COMMENT));
        }
        if text.len() > 2 * BATCH_BYTES {
            self.charge = Some(self.budget.charge(text.len())?);
        }
        self.last_id = last_id;
        Ok(text.into_bytes().into_boxed_slice().into())
    }
}
