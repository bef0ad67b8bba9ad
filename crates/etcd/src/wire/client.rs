//! A minimal gRPC client that can call any method of etcd's API.

use axum::http::uri::PathAndQuery;
use futures_util::Stream;
use prost::Message;
use tonic::client::Grpc;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;

/// The default maximum size of a response. It matches a gateway's default memory budget for all of its large
/// responses.
const REPLY_BYTES: usize = 512 << 20;

/// A gRPC client for one server. Clones share the same connection.
#[derive(Clone, Debug)]
pub struct Client {
    grpc: Grpc<Channel>,
    metadata: MetadataMap,
}

impl Client {
    /// Creates a client that accepts responses of up to 512 MiB.
    #[must_use]
    pub fn new(channel: Channel) -> Self {
        Client {
            grpc: Grpc::new(channel).max_decoding_message_size(REPLY_BYTES),
            metadata: MetadataMap::new(),
        }
    }

    /// Sets the maximum size of a response. A call with a larger response fails with an error that
    /// [`is_too_long`] recognizes.
    pub(crate) fn reply_bytes(self, bytes: usize) -> Self {
        Client { grpc: self.grpc.max_decoding_message_size(bytes), ..self }
    }

    /// Adds a metadata header to every call.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: AsciiMetadataValue) -> Self {
        self.metadata.insert(name, value);
        self
    }

    /// Calls a unary method, such as `/etcdserverpb.KV/Range`.
    ///
    /// # Errors
    /// Returns an error if the server rejects the call or the connection fails.
    pub async fn call<R: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: impl Message + 'static,
    ) -> Result<R, Status> {
        let (mut grpc, request) = self.prepare(request).await?;
        Ok(grpc.unary(request, PathAndQuery::from_static(method), ProstCodec::default()).await?.into_inner())
    }

    /// Calls a streaming method, and returns the stream of responses.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Client::call`].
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

/// Returns whether the client rejected a response as too large. The status code alone isn't enough, because
/// errors about revisions use the same one.
pub(crate) fn is_too_long(error: &Status) -> bool {
    error.code() == Code::OutOfRange && error.message().contains("message length too large")
}
