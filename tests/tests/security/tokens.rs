//! Tests when a process sends its access token over the network, and when it must withhold it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use atomix::tls::{Authority, Validity};
use atomix::{AccessToken, Atomix, Credentials, Replica, Right, cluster_status_over, new_token};
use atomix_protocol::GroupId;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Refusal, RefusalReason};
use atomix_storage::MemoryStorage;
use atomix_transport::{Connection, FrameSender, Listener, MemoryNetwork, Transport, TransportError};
use bytes::Bytes;

type Test<T = ()> = Result<T, Box<dyn std::error::Error>>;

const SERVER: &str = "server:1";

/// A network that keeps what is sent on the connections that were dialled through it.
#[derive(Clone, Default)]
struct RecordingNetwork {
    network: Arc<MemoryNetwork>,
    sent: Arc<Mutex<Vec<Bytes>>>,
}

impl RecordingNetwork {
    fn has_carried(&self, token: &AccessToken) -> bool {
        let sent = self.sent.lock().expect("no panic");
        let secret = token.expose().as_bytes();
        assert!(!sent.is_empty(), "no connection was made");
        sent.iter().any(|frame| frame.windows(secret.len()).any(|bytes| bytes == secret))
    }

    fn replica(&self, address: &str) -> atomix::ReplicaBuilder {
        Replica::builder(address).transport(Arc::new(self.clone())).storage(Box::new(MemoryStorage::new()))
    }

    fn with_token(&self, token: &AccessToken) -> Credentials {
        Credentials::new().over(Arc::new(self.clone())).token(token.clone())
    }
}

#[async_trait]
impl Transport for RecordingNetwork {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let connection = self.network.connect(address).await?;
        Ok(Connection {
            sender: Box::new(RecordingSender(connection.sender, self.sent.clone())),
            ..connection
        })
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.network.listen(address).await
    }
}

struct RecordingSender(Box<dyn FrameSender>, Arc<Mutex<Vec<Bytes>>>);

#[async_trait]
impl FrameSender for RecordingSender {
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError> {
        self.1.lock().expect("no panic").extend(frames.iter().cloned());
        self.0.send(frames).await
    }
}

#[tokio::test]
async fn a_token_does_not_leave_for_a_server_with_tls_when_the_ca_is_forgotten() -> Test {
    let network = RecordingNetwork::default();
    let token = new_token()?;
    let files = Authority::new("test", Validity::days(1))?.server(&[SERVER], Validity::days(1))?.files();
    let _server = network.replica(SERVER).tls(files).bootstrap([SERVER]).await?;

    let status = cluster_status_over(network.with_token(&token).transport()?, SERVER).await;
    assert!(status.expect_err("refused").to_string().contains("--tls-ca"));
    let builder = Atomix::builder().transport(Arc::new(network.clone())).token(token.clone());
    let connected = builder.connect_timeout(Duration::from_secs(3)).connect([SERVER]).await;
    assert!(connected.expect_err("refused").to_string().contains("--tls-ca"));
    let joiner = network.replica("joiner:1").token(token.clone()).join([SERVER]).await?;
    joiner.statuses().wait_for(|status| status.notice.contains("--tls-ca")).await.map(drop)?;
    assert!(!network.has_carried(&token));
    Ok(())
}

#[tokio::test]
async fn a_token_does_not_leave_for_another_program() -> Test {
    let network = RecordingNetwork::default();
    let token = new_token()?;
    // A client dials a host name several times, and this program answers once.
    let mut listener = network.listen("127.0.0.1:1").await?;
    let answer = async {
        let mut connection = listener.accept().await?;
        connection.sender.send(&mut vec![Bytes::from_static(b"400 Bad Request")]).await?;
        Ok::<_, TransportError>(connection)
    };
    let transport = network.with_token(&token).transport()?;
    let address = "127.0.0.1:1".into();
    let (status, _) =
        tokio::join!(atomix_client::status(transport, &address, Duration::from_secs(60)), answer);
    assert!(status.expect_err("no server").to_string().contains("doesn't appear to be an Atomix server"));
    assert!(!network.has_carried(&token));
    Ok(())
}

#[tokio::test]
async fn a_server_that_is_too_old_for_the_probe_gets_no_token() -> Test {
    let network = RecordingNetwork::default();
    let token = new_token()?;
    let mut listener = network.listen(SERVER).await?;
    let transport = network.with_token(&token).transport()?;
    let earlier_server = async {
        let refusal = Frame::Refusal(Refusal { reason: RefusalReason::WrongRole, detail: String::new() });
        let mut first = listener.accept().await?;
        first.sender.send(&mut vec![refusal.encode(GroupId::DEFAULT)]).await?;
        Ok::<_, TransportError>(first)
    };
    let (connected, _) = tokio::join!(transport.connect(SERVER), earlier_server);
    assert!(connected.expect_err("rejected").to_string().contains("0.2.0 or later"));
    assert!(!network.has_carried(&token));
    Ok(())
}

#[tokio::test]
async fn without_tls_a_token_serves_clients_and_joining_servers() -> Test {
    let network = RecordingNetwork::default();
    let token = new_token()?;
    let first = network.replica(SERVER).bootstrap([SERVER]).await?;
    first.atomix().permissions().await?.add_token("operator", &token).await?;
    let operator =
        Atomix::builder().transport(Arc::new(network.clone())).token(token.clone()).connect([SERVER]).await?;
    operator.permissions().await?.add("operator", &[Right::Manage], "/").await?;
    let second = network.replica("second:1").token(token.clone()).join([SERVER]).await?;
    second.ready().await?;
    assert_eq!(second.atomix().long("/number").await?.increment_and_get().await?, 1);
    assert!(network.has_carried(&token));
    Ok(())
}
