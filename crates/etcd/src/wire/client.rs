//! A gRPC client for any of the messages.

use axum::http::uri::PathAndQuery;
use futures_util::Stream;
use prost::Message;
use tonic::client::Grpc;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

/// A client of one server. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client {
    grpc: Grpc<Channel>,
    metadata: MetadataMap,
}

impl Client {
    /// Returns a client that takes replies of any size.
    #[must_use]
    pub fn new(channel: Channel) -> Self {
        Client {
            grpc: Grpc::new(channel).max_decoding_message_size(usize::MAX),
            metadata: MetadataMap::new(),
        }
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
