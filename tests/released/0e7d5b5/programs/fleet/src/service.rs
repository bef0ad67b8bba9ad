//! A service with settings from a file, probes, and etcd's API.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use atomix::Replica;
use atomix::tls::{Authority, Https, TlsTransport, Validity};
use atomix_etcd::{Gateway, Import};
use atomix_http::server::{ConnectionLimits, Server};
use atomix_service::{Service, ServiceBuilder, ServiceError, Settings};
use atomix_storage::MemoryStorage;
use atomix_transport::MemoryNetwork;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::{ANY_PORT, HOUR, Result, SECOND, until};

const PUT: &str = r#"{"key": "YQ==", "value": "Yg=="}"#;

pub async fn run() -> Result {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("atomix.toml");
    assert!(matches!(Settings::from_env(), Err(ServiceError::Settings(_))));
    std::fs::write(&file, format!("listen = '{ANY_PORT}'\nbootstrap = '{ANY_PORT}'\ndata-dir = 'data'\n"))?;
    let start = async || -> Result<Service> {
        let settings = Settings::from_file(&file)?;
        assert_eq!(settings.data_dir(), folder.path().join("data"));
        let builder: ServiceBuilder = Service::builder(settings).registry(atomix_etcd::register);
        let builder = builder.replica(|replica| replica.socket_threads(1).command_bytes(atomix_etcd::COMMAND_BYTES));
        let service = builder.storage(Box::new(MemoryStorage::new())).start().await?;
        service.replica().ready().await?;
        Ok(service)
    };
    let (first, second) = (start().await?, start().await?);

    let mut limits = ConnectionLimits::default();
    limits.file_percent = 10;
    limits.stream_errors = 100;
    let server = Server::builder(TcpListener::bind(ANY_PORT)?).limits(limits).start(first.routes().merge(first.metrics_route()))?;
    until(async || Ok(call(server.address(), "GET /ready", "").await?.0 == 200)).await?;
    assert!(call(server.address(), "GET /metrics", "").await?.1.contains("atomix_build_info"));
    etcd(first.replica(), second.replica()).await?;

    let (stopping, statuses) = (first.stopping(), first.replica().statuses());
    first.shutdown_after(async { std::io::Result::Ok(()) }, HOUR).await?;
    tokio::time::timeout(60 * SECOND, stopping).await?;
    assert_eq!(statuses.borrow().role, "stopped");
    assert_eq!(call(server.address(), "GET /ready", "").await?.0, 503);
    server.stop().await;
    second.shutdown().await?;
    // Only a server that has started from seeds can leave.
    assert!(matches!(start().await?.leave().await, Err(ServiceError::Replica(_))));
    Ok(())
}

async fn etcd(source: &Replica, target: &Replica) -> Result {
    let gateway = Gateway::builder(source).start(TcpListener::bind(ANY_PORT)?)?;
    for (quota, is_accepted) in [(Some(1 << 30), true), (Some(1), false), (None, true)] {
        gateway.replace_quota(quota);
        assert_eq!(call(gateway.address(), "POST /v3/kv/put", PUT).await?.0 == 200, is_accepted);
    }
    let import = Import::from_etcd(gateway.address().to_string()).despite_open_cluster();
    assert_eq!(import.run(&target.atomix(), |_| ()).await?.keys, 1);
    gateway.stop().await;
    Ok(())
}

pub async fn etcd_with_tls() -> Result {
    let day = Validity::days(1);
    let folder = tempfile::tempdir()?;
    let earlier_ca = folder.path().join("etcd-ca.pem");
    std::fs::write(&earlier_ca, Authority::new("etcd", day)?.certificate_pem())?;
    let files = Authority::new("fleet", day)?.server(&["127.0.0.1:1"], day)?.files();
    let tls = TlsTransport::new(Arc::new(MemoryNetwork::new()), files.clone())?;
    assert!(Https::new(&tls)?.client_ca(folder.path().join("missing.pem")).is_err());
    assert!(Https::new(&tls)?.default_client("").is_err());
    let https = Https::new(&tls)?.client_ca(earlier_ca)?.default_client("guest")?;

    let builder = Replica::builder("127.0.0.1:1").transport(Arc::new(MemoryNetwork::new())).tls(files);
    let builder = builder.storage(Box::new(MemoryStorage::new())).registry(atomix_etcd::register);
    let replica = builder.command_bytes(atomix_etcd::COMMAND_BYTES).bootstrap(["127.0.0.1:1"]).await?;
    let gateway = Gateway::builder(&replica).https(https).start(TcpListener::bind(ANY_PORT)?)?;
    assert!(!matches!(call(gateway.address(), "POST /v3/kv/put", PUT).await, Ok((200, _))), "a call needs TLS");
    gateway.stop().await;
    Ok(replica.shutdown().await?)
}

/// Returns the status and the body of the response. With HTTP/1.0, the body has no chunks.
async fn call(address: SocketAddr, request: &str, body: &str) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect(address).await?;
    let head = format!("{request} HTTP/1.0\r\nHost: {address}\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or("no response")?;
    Ok((head.split(' ').nth(1).ok_or("no status")?.parse()?, body.into()))
}
