//! Represents one side of the comparison with etcd: a server that is reached over gRPC or JSON. Callers pass
//! requests and receive responses as JSON in both cases.

use atomix_etcd::wire::client::Client;
use atomix_etcd::wire::json::Json;
use atomix_etcd::wire::messages as m;
use axum::body::Body;
use axum::http::Request;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tonic::Status;

use super::servers::{self, COMPACT, DELETE, PUT, RANGE, TXN, WATCH};
use crate::task::Result;

pub(super) type Responses = BoxStream<'static, Result<Value>>;

pub(super) enum Side {
    Grpc(Client),
    Json { address: String, connection: SendRequest<String> },
}

impl Side {
    pub(super) async fn connect(address: &str, is_json: bool) -> Result<Side> {
        if is_json {
            return Ok(Side::Json { address: address.into(), connection: connect(address).await? });
        }
        servers::client(address, None).map(Side::Grpc)
    }

    /// Returns the reply. An error has `code` and `message`, and over JSON also the HTTP status.
    pub(super) async fn call(&mut self, path: &str, request: &Value) -> Result<Value> {
        match self {
            Side::Grpc(client) => grpc(client, path, request.clone()).await,
            Side::Json { connection, .. } => {
                let (status, body) = post(connection, path, request.to_string()).await?;
                let mut reply: Value =
                    serde_json::from_slice(&axum::body::to_bytes(body, usize::MAX).await?)?;
                reply["status"] = status.into();
                Ok(reply)
            }
        }
    }

    /// Creates a watch, and returns its responses.
    pub(super) async fn watch(&self, creation: &Value) -> Result<Responses> {
        let request = json!({ "create_request": creation });
        let address = match self {
            Side::Json { address, .. } => address,
            Side::Grpc(client) => {
                let requests = stream::iter([m::WatchRequest::read(request, &[])?]);
                let responses = client.stream::<m::WatchResponse>(WATCH, requests).await?;
                return Ok(responses.map(to_json).boxed());
            }
        };
        let (_, body) = post(&mut connect(address).await?, "watch", request.to_string()).await?;
        let mut rest = Vec::new();
        let lines = body.into_data_stream().map_ok(move |part| {
            rest.extend(part);
            let whole = Vec::from_iter(
                rest.drain(..rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1)),
            );
            let values = serde_json::Deserializer::from_slice(&whole).into_iter::<Value>();
            stream::iter(Vec::from_iter(values.map(|line| Ok(line?["result"].take()))))
        });
        Ok(lines.err_into::<harness::task::Problem>().try_flatten().boxed())
    }
}

pub(super) async fn connect(address: &str) -> Result<SendRequest<String>> {
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    let (sender, connection) = handshake(TokioIo::new(socket)).await?;
    tokio::spawn(connection);
    Ok(sender)
}

pub(super) async fn post(
    connection: &mut SendRequest<String>,
    path: &str,
    body: String,
) -> Result<(u16, Body)> {
    connection.ready().await?;
    let response = connection
        .send_request(Request::post(format!("/v3/{path}")).header("host", "localhost").body(body)?)
        .await?;
    Ok((response.status().as_u16(), Body::new(response.into_body())))
}

fn to_json(reply: Result<impl Json, Status>) -> Result<Value> {
    let mut text = Vec::new();
    match reply {
        Ok(reply) => reply.write(&mut text, &[]),
        Err(error) => return Ok(json!({ "code": error.code() as i32, "message": error.message() })),
    }
    Ok(serde_json::from_slice(&text)?)
}

async fn grpc(client: &Client, path: &str, request: Value) -> Result<Value> {
    macro_rules! call {
        ($method:expr, $request:ident, $response:ident) => {
            to_json(client.call::<m::$response>($method, m::$request::read(request, &[])?).await)
        };
    }
    match path {
        "kv/range" => call!(RANGE, RangeRequest, RangeResponse),
        "kv/put" => call!(PUT, PutRequest, PutResponse),
        "kv/deleterange" => call!(DELETE, DeleteRangeRequest, DeleteRangeResponse),
        "kv/txn" => call!(TXN, TxnRequest, TxnResponse),
        "kv/compaction" => call!(COMPACT, CompactionRequest, HeaderOnly),
        "lease/grant" => call!("/etcdserverpb.Lease/LeaseGrant", LeaseGrantRequest, LeaseResponse),
        "lease/revoke" => call!("/etcdserverpb.Lease/LeaseRevoke", LeaseId, HeaderOnly),
        "lease/keepalive" => call!("/etcdserverpb.Lease/LeaseKeepAlive", LeaseId, LeaseResponse),
        "lease/leases" => call!("/etcdserverpb.Lease/LeaseLeases", Empty, LeaseLeasesResponse),
        "lease/timetolive" => {
            call!("/etcdserverpb.Lease/LeaseTimeToLive", LeaseTimeToLiveRequest, LeaseTimeToLiveResponse)
        }
        "lock/lock" => call!("/v3lockpb.Lock/Lock", LockRequest, LockResponse),
        "lock/unlock" => call!("/v3lockpb.Lock/Unlock", UnlockRequest, HeaderOnly),
        "election/campaign" => call!("/v3electionpb.Election/Campaign", CampaignRequest, CampaignResponse),
        "election/proclaim" => call!("/v3electionpb.Election/Proclaim", ProclaimRequest, HeaderOnly),
        "election/resign" => call!("/v3electionpb.Election/Resign", ResignRequest, HeaderOnly),
        "election/leader" => call!("/v3electionpb.Election/Leader", LeaderRequest, LeaderResponse),
        _ => bail!("no method for {path}"),
    }
}
