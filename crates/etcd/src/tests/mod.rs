//! End-to-end tests of the gateways of in-process clusters, and the gRPC client that they share.
//!
//! A test should run in virtual time, so that the machine's load can't affect it. `virtual_time` has gateways
//! for that. If TLS, a listener or a disk is your test's subject, use the ones in `real_time`.

mod calls;
mod deadlines;
mod leases;
mod moving;
mod quota;
mod real_time;
mod rights;
mod second_occurrence;
mod status;
mod virtual_time;
mod watch_model;
mod watches;

use std::time::Duration;

use atomix::{Cluster, Replica};
use bytes::Bytes;
use futures_util::stream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::transport::Endpoint;
use tonic::{Status, Streaming};

use self::real_time::{Listening, listener, patient};
use self::virtual_time::{TestGateway, start};
use crate::wire::client::Client;
use crate::wire::messages::*;
use crate::{Gateway, register};

/// Time after which a test that waits fails instead of hanging.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone)]
struct Etcd(Client);

fn revision(header: Option<Header>) -> i64 {
    header.unwrap().revision
}

impl Etcd {
    async fn put_with(&self, key: &str, value: impl Into<Bytes>, lease: i64) -> Result<i64, Status> {
        let request =
            PutRequest { key: key.to_owned().into(), value: value.into(), lease, ..Default::default() };
        Ok(revision(self.0.call::<PutResponse>("/etcdserverpb.KV/Put", request).await?.header))
    }

    async fn put(&self, key: &str, value: impl Into<Bytes>) -> i64 {
        self.put_with(key, value, 0).await.unwrap()
    }

    /// Puts the keys `0`, `1` and so on in one transaction.
    async fn put_many(&self, count: usize) -> Result<TxnResponse, Status> {
        let put = |number: usize| {
            let request = PutRequest { key: number.to_string().into(), ..Default::default() };
            RequestOp { request_put: Some(Box::new(request)), ..Default::default() }
        };
        let request = TxnRequest { success: (0..count).map(put).collect(), ..Default::default() };
        self.0.call("/etcdserverpb.KV/Txn", request).await
    }

    async fn all(&self, serializable: bool) -> Result<RangeResponse, Status> {
        let request =
            RangeRequest { key: "\0".into(), range_end: "\0".into(), serializable, ..Default::default() };
        self.0.call("/etcdserverpb.KV/Range", request).await
    }

    async fn grant(&self, id: i64) {
        let request = LeaseGrantRequest { id, ttl: 600 };
        self.0.call::<LeaseResponse>("/etcdserverpb.Lease/LeaseGrant", request).await.unwrap();
    }

    /// Opens a stream with a watch of all keys. Its first response is the creation.
    async fn watch(&self, start_revision: i64) -> Result<Watching, Status> {
        self.watch_with(WatchCreateRequest { range_end: "\0".into(), start_revision, ..Default::default() })
            .await
    }

    async fn watch_with(&self, request: WatchCreateRequest) -> Result<Watching, Status> {
        let (requests, mut receiver) = mpsc::unbounded_channel();
        let responses =
            self.0.stream("/etcdserverpb.Watch/Watch", stream::poll_fn(move |cx| receiver.poll_recv(cx)));
        let watching = Watching { requests, responses: responses.await? };
        watching.create(request);
        Ok(watching)
    }
}

struct Watching {
    requests: mpsc::UnboundedSender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl Watching {
    fn create(&self, request: WatchCreateRequest) {
        self.requests.send(WatchRequest { create_request: Some(request), ..Default::default() }).unwrap();
    }

    fn ask_for_progress(&self) {
        self.requests.send(WatchRequest { progress_request: Some(Empty {}), ..Default::default() }).unwrap();
    }

    async fn try_next(&mut self) -> Result<WatchResponse, Status> {
        Ok(timeout(PATIENCE, self.responses.message())
            .await
            .expect("a response arrives")?
            .expect("the stream goes on"))
    }

    async fn next(&mut self) -> WatchResponse {
        self.try_next().await.unwrap()
    }
}
