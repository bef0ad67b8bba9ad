//! Reads requests, passes them to their handlers and sends the responses, while limiting the memory that each
//! stage uses.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _};
use http_body::Frame;
use http_body_util::StreamBody;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::call::{CallContext, in_background};
use super::forms::{Form, Message};
use super::reply_budget::SMALL;
use super::{Result, refusals};

/// The maximum size of a request's protobuf encoding, which matches etcd's default.
const REQUEST_BYTES: usize = 1_536 << 10;
/// The maximum size of a JSON request body.
const JSON_BYTES: usize = 4 << 20;
/// The maximum size of a request on a stream. These requests contain keys but no values.
const STREAMED_BYTES: usize = 64 << 10;
/// The maximum size of a login request or a probe.
const UNAUTHENTICATED_BYTES: usize = 4 << 10;
/// How long a client can take to send a request's body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Responses of at least this size are encoded on a blocking thread.
const BACKGROUND_ENCODING_BYTES: usize = 256 << 10;

/// The decoded requests of a streaming call.
pub(super) type Requests<M> = BoxStream<'static, Result<M>>;

/// A call whose body hasn't been read yet.
pub(super) struct IncomingCall {
    pub(super) call: CallContext,
    pub(super) form: Form,
    pub(super) body: Body,
}

impl IncomingCall {
    /// Handles a call that has one request and one response.
    pub(super) async fn unary<Q: Message, R: Message, F: Future<Output = Result<R>>>(
        self,
        handler: impl FnOnce(CallContext, Q) -> F,
    ) -> Response {
        let IncomingCall { call, form, body } = self;
        let answered = async {
            let (request, _permit) = receive(&call, form, body).await?;
            send(&call, form, handler(call.clone(), request).await?, false).await
        };
        match answered.await {
            Ok(Some(small)) if form == Form::Json => form.respond(small.into()),
            Ok(Some(small)) => {
                let small = Bytes::from_owner(Unsent { bytes: small, _call: call });
                let frames = [Frame::data(small)].into_iter().chain(form.end(Ok(())));
                form.respond(Body::new(StreamBody::new(stream::iter(frames.map(Ok::<_, Status>)))))
            }
            Ok(None) => respond(call, form, None, stream::empty().boxed()),
            Err(error) => form.refuse(error, false),
        }
    }

    /// Like [`IncomingCall::unary`], but for a handler that can wait indefinitely. The handler is canceled if
    /// the call has to end, for example because the gateway is stopping.
    pub(super) async fn waiting<Q: Message, R: Message, F: Future<Output = Result<R>>>(
        self,
        handler: impl FnOnce(CallContext, Q) -> F,
    ) -> Response {
        self.unary(|call, request| async move {
            tokio::select! {
                answer = handler(call.clone(), request) => answer,
                reason = call.ended() => Err(reason),
            }
        })
        .await
    }

    /// Handles a call that has a stream of responses.
    pub(super) async fn streaming<Q: Message, R: Message, S: Stream<Item = Result<R>> + Send + 'static>(
        self,
        handler: impl FnOnce(CallContext, Requests<Q>) -> S,
    ) -> Response {
        let IncomingCall { call, form, body } = self;
        if let Err(denial) = call.caller.admit().await {
            return form.refuse(denial, true);
        }
        let sender = call.clone();
        let replies = handler(call.clone(), form.decode_all(body, STREAMED_BYTES)).then(move |reply| {
            let call = sender.clone();
            async move { send(&call, form, reply?, true).await }
        });
        let mut replies = until(replies.boxed(), call.clone());
        // The JSON API has no trailers in which to report an error. Wait for the first response before
        // sending the headers, so that the HTTP status can show whether the first request was accepted.
        let first = if form == Form::Json { replies.next().await } else { None };
        match first.transpose() {
            Ok(first) => respond(call, form, first.flatten(), replies),
            Err(error) => form.refuse(error, true),
        }
    }
}

/// Handles a small request from a client that hasn't been authenticated. The call doesn't count toward
/// `MAX_CALLS` or the memory budgets.
pub(super) async fn answer_unauthenticated<Q: Message, R: Message>(
    form: Form,
    body: Body,
    handler: impl AsyncFnOnce(Q) -> Result<R>,
) -> Response {
    let answered = async {
        let body = timeout(BODY_TIMEOUT, axum::body::to_bytes(body, UNAUTHENTICATED_BYTES)).await;
        let body = body.map_err(|_| refusals::timed_out())?.map_err(|_| refusals::too_large())?;
        handler(form.decode(body)?).await
    };
    match answered.await {
        Ok(reply) => {
            let length = reply.encoded_len();
            let frames = [Frame::data(form.encode(reply, length, false))].into_iter().chain(form.end(Ok(())));
            form.respond(Body::new(StreamBody::new(stream::iter(frames.map(Ok::<_, Status>)))))
        }
        Err(error) => form.refuse(error, false),
    }
}

/// A response that is still in the connection's buffers. It holds the call's context, so that the call counts
/// toward `MAX_CALLS` until the response has been written.
struct Unsent {
    bytes: Bytes,
    _call: CallContext,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A stream of encoded responses. `None` stands for a large response, which is waiting in the call's
/// `ReplyWriter`.
type Replies = BoxStream<'static, Result<Option<Bytes>>>;

/// Forwards `replies` until the call has to end, and then yields the reason as an error.
fn until(replies: Replies, call: CallContext) -> Replies {
    let next = |(mut replies, mut ended): (Replies, BoxFuture<'static, Status>)| async move {
        let reply = tokio::select! {
            biased;
            reason = &mut ended => Err(reason),
            reply = replies.next() => reply.transpose(),
        };
        Ok(reply?.map(|reply| (reply, (replies, ended))))
    };
    stream::try_unfold((replies, Box::pin(call.ended()) as _), next).fuse().boxed()
}

/// Reads and decodes the single request of a unary call. The returned permit reserves the request's memory
/// until it is dropped.
async fn receive<Q: Message>(
    call: &CallContext,
    form: Form,
    body: Body,
) -> Result<(Q, Option<OwnedSemaphorePermit>)> {
    let (body, permit) = timeout(BODY_TIMEOUT, collect(call, form, body)).await.map_err(|_| {
        refusals::own(Code::DeadlineExceeded, format!("the request did not arrive within {BODY_TIMEOUT:?}"))
    })??;
    let request: Q = form.decode(body)?;
    if request.encoded_len() > REQUEST_BYTES { Err(refusals::too_large()) } else { Ok((request, permit)) }
}

async fn collect(
    call: &CallContext,
    form: Form,
    body: Body,
) -> Result<(Bytes, Option<OwnedSemaphorePermit>)> {
    let max = if form == Form::Json { JSON_BYTES } else { REQUEST_BYTES + SMALL };
    let mut parts = body.into_data_stream();
    let mut whole = Vec::new();
    let mut permit: Option<OwnedSemaphorePermit> = None;
    while let Some(part) = parts.next().await {
        let part = part.map_err(|error| Status::cancelled(error.to_string()))?;
        if whole.len() + part.len() > max {
            return Err(refusals::too_large());
        }
        // Small requests need no permit, so keep-alives and reads still work while large writes are being
        // rejected.
        if whole.len() + part.len() > 1 << 10 {
            let more = call.shared.request_budget.clone().try_acquire_many_owned(part.len() as u32);
            let more = more.map_err(|_| refusals::too_many_requests())?;
            match &mut permit {
                Some(permit) => permit.merge(more),
                None => permit = Some(more),
            }
        }
        whole.extend_from_slice(&part);
    }
    Ok((whole.into(), permit))
}

/// Reserves memory for a response and encodes it. Returns a small response directly, and leaves a large one
/// in the call's `ReplyWriter`.
async fn send<R: Message>(
    call: &CallContext,
    form: Form,
    reply: R,
    is_streamed: bool,
) -> Result<Option<Bytes>> {
    let length = reply.encoded_len();
    call.reply_writer.reserve(length).await?;
    let encode = move || form.encode(reply, length, is_streamed);
    Ok(call.reply_writer.load(if length < BACKGROUND_ENCODING_BYTES {
        encode()
    } else {
        in_background(encode).await?
    }))
}

/// Builds an HTTP response with a streamed body. The next message is produced only after the connection has
/// accepted the previous one.
fn respond(call: CallContext, form: Form, first: Option<Bytes>, replies: Replies) -> Response {
    let next = move |going: Option<(CallContext, Replies)>| async move {
        let (call, mut replies) = going?;
        loop {
            // If a large response was dropped, part of it may already have been sent, so a normal error
            // message can't follow. Return a body error instead, which resets the stream.
            if let Some(part) = call.reply_writer.next() {
                let going = part.is_ok().then_some((call, replies));
                return Some((part.map(Frame::data), going));
            }
            match replies.next().await.transpose() {
                Ok(Some(Some(small))) => return Some((Ok(Frame::data(small)), Some((call, replies)))),
                Ok(Some(None)) => {}
                end => return Some((Ok(form.end(end.map(drop))?), None)),
            }
        }
    };
    let frames =
        stream::iter(first.map(Frame::data).map(Ok)).chain(stream::unfold(Some((call, replies)), next));
    form.respond(Body::new(StreamBody::new(frames)))
}
