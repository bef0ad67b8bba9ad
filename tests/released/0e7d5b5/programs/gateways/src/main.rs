//! A service that embeds a server, nests the HTTP API in its own router, and serves etcd's API.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use atomix::Replica;
use atomix_etcd::Import;
use atomix_http::Limits;
use atomix_http::server::{ConnectionLimits, Server};
use axum::Router;
use axum::routing::get;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const ANY_PORT: &str = "127.0.0.1:0";

#[tokio::main]
async fn main() -> Result {
    let folder = tempfile::tempdir()?;
    let (first, second) =
        (embedded(&folder.path().join("first")).await?, embedded(&folder.path().join("second")).await?);
    http(&first).await?;
    etcd(&first, &second).await?;
    first.shutdown().await?;
    second.shutdown().await?;
    println!("ok");
    Ok(())
}

async fn embedded(folder: &Path) -> Result<Replica> {
    let builder = Replica::builder(ANY_PORT).data_dir(folder).registry(atomix_etcd::register);
    let replica = builder.command_bytes(atomix_etcd::COMMAND_BYTES).bootstrap([ANY_PORT]).await?;
    replica.ready().await?;
    Ok(replica)
}

async fn http(replica: &Replica) -> Result {
    let atomix = replica.atomix();
    let mut limits = Limits::default();
    limits.body_bytes = 1_000;
    let gateway = atomix_http::Gateway::builder(&atomix).host("shop.example.org").limits(limits).build();
    let router = Router::new().route("/hello", get(async || "hello")).nest_service("/atomix", gateway.router());
    let builder = Server::builder(TcpListener::bind(ANY_PORT)?).gateway(&gateway).limits(ConnectionLimits::default());
    let server = builder.http2().name("shop").probe("/hello").start(router)?;
    let address = server.address();
    assert_eq!(server.url(), format!("http://{address}"));

    assert_eq!(call(address, "GET /hello", "", "").await?, (200, "hello".into()));
    assert_eq!(call(address, "PUT /atomix/v1/maps/entry/prices?key=tea", "", "300").await?.0 / 100, 2);
    assert_eq!(atomix.map::<String, u32>("/prices").await?.get("tea").await?, Some(300));
    for _ in 0..2 {
        let (status, sum) =
            call(address, "POST /atomix/v1/numbers/add/visits", "Idempotency-Key: first\r\n", "1").await?;
        assert_eq!((status, sum.trim()), (200, "1"));
    }
    assert_eq!(call(address, "PUT /atomix/v1/values/value/large", "", &"1".repeat(1_001)).await?.0, 413);
    server.stop().await;
    Ok(())
}

/// Writes a key at one cluster, and imports it into another.
async fn etcd(source: &Replica, target: &Replica) -> Result {
    let start = |replica| {
        let builder = atomix_etcd::Gateway::builder(replica).quota(1 << 30).retention(Duration::from_secs(3_600));
        builder.limits(ConnectionLimits::default()).start(TcpListener::bind(ANY_PORT)?)
    };
    let old = start(source)?;
    // The key is `greeting`, and the value `hello`.
    assert_eq!(
        call(old.address(), "POST /v3/kv/put", "", r#"{"key": "Z3JlZXRpbmc=", "value": "aGVsbG8="}"#).await?.0,
        200
    );
    assert!(source.atomix().exists(atomix_etcd::PATH).await?.is_some());

    let imported = Import::from_etcd(old.address().to_string()).quota(1 << 30).run(&target.atomix(), |_| ()).await?;
    assert!((imported.keys, imported.leases) == (1, 0) && imported.revision > imported.source_revision);
    let new = start(target)?;
    let (status, found) = call(new.address(), "POST /v3/kv/range", "", r#"{"key": "Z3JlZXRpbmc="}"#).await?;
    assert!(status == 200 && found.contains("aGVsbG8="), "{found}");
    old.stop().await;
    new.stop().await;
    Ok(())
}

/// Returns the status and the body of the response. With HTTP/1.0, the body has no chunks.
async fn call(address: SocketAddr, request: &str, headers: &str, body: &str) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect(address).await?;
    let head = format!("{request} HTTP/1.0\r\nHost: {address}\r\n{headers}Content-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or("no response")?;
    Ok((head.split(' ').nth(1).ok_or("no status")?.parse()?, body.into()))
}
