//! A gRPC client for any of the messages.

use axum::http::uri::PathAndQuery;
use futures_util::Stream;
use prost::Message;
use tonic::client::Grpc;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;

/// Default maximum size of a reply. A gateway has as much memory for all its replies.
const REPLY_BYTES: usize = 512 << 20;

/// A client of one server. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client {
    grpc: Grpc<Channel>,
    metadata: MetadataMap,
}

impl Client {
    /// Returns a client that takes replies of up to 512 MiB.
    #[must_use]
    pub fn new(channel: Channel) -> Self {
        Client {
            grpc: Grpc::new(channel).max_decoding_message_size(REPLY_BYTES),
            metadata: MetadataMap::new(),
        }
    }

    /// Sets the maximum size of a reply. A longer one fails its call, and [`is_too_long`] recognizes the
    /// error.
    pub(crate) fn reply_bytes(self, bytes: usize) -> Self {
        Client { grpc: self.grpc.max_decoding_message_size(bytes), ..self }
    }

    /// Adds metadata to all calls.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: AsciiMetadataValue) -> Self {
        self.metadata.insert(name, value);
        self
    }

    /// Calls a method, such as `/etcdserverpb.KV/Range`.
    ///
    /// # Errors
    /// The server's refusal, or the failure of the connection.
    pub async fn call<R: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: impl Message + 'static,
    ) -> Result<R, Status> {
        let (mut grpc, request) = self.prepare(request).await?;
        Ok(grpc.unary(request, PathAndQuery::from_static(method), ProstCodec::default()).await?.into_inner())
    }

    /// Calls a method that has a stream of replies.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn stream<R: Message + Default + 'static>(
        &self,
        method: &'static str,
        requests: impl Stream<Item = impl Message + 'static> + Send + 'static,
    ) -> Result<Streaming<R>, Status> {
        let (mut grpc, requests) = self.prepare(requests).await?;
        Ok(grpc
            .streaming(requests, PathAndQuery::from_static(method), ProstCodec::default())
            .await?
            .into_inner())
    }

    async fn prepare<T>(&self, body: T) -> Result<(Grpc<Channel>, Request<T>), Status> {
        let mut grpc = self.grpc.clone();
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut request = Request::new(body);
        request.metadata_mut().clone_from(&self.metadata);
        Ok((grpc, request))
    }
}

/// Returns whether the client has refused a reply for its length. Errors about revisions have the same code.
pub(crate) fn is_too_long(error: &Status) -> bool {
    error.code() == Code::OutOfRange && error.message().contains("message length too large")
}
