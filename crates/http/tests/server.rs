//! Tests the HTTP server's connection limits, timeouts and shutdown, mostly with a minimal test router.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use atomix::tls::rustls::pki_types::pem::PemObject;
use atomix::tls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use atomix::tls::rustls::{ClientConfig, HandshakeKind, RootCertStore};
use atomix::tls::{Authority, Issued, TlsTransport, Validity};
use atomix::{Atomix, Replica};
use atomix_http::server::{ConnectionLimits, Https, Server, ServerBuilder};
use atomix_http::{Gateway, Peer};
use atomix_transport::{Connection, Listener, MemoryNetwork, Transport, TransportError};
use axum::body::Body;
use axum::routing::{any, get};
use axum::{Extension, Router};
use futures_util::stream::{StreamExt, pending, repeat};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::support::patient;

/// A test that waits this long has hung.
const PATIENCE: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_millis(200);
const NEVER: Duration = Duration::from_secs(3_600);

/// Returns a builder whose times end only if the test shortens them.
fn builder(change: impl FnOnce(&mut ConnectionLimits)) -> ServerBuilder {
    let mut limits = ConnectionLimits::default();
    (limits.handshake_time, limits.head_time, limits.idle_time) = (NEVER, NEVER, NEVER);
    (limits.write_time, limits.stop_time) = (NEVER, NEVER);
    change(&mut limits);
    Server::builder(std::net::TcpListener::bind("127.0.0.1:0").unwrap()).limits(limits).probe("/live")
}

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/", any(async |Extension(peer): Extension<Peer>| format!("{:?}.", peer.certificate)))
        .route("/live", get(async || "live."))
        .route("/endless", get(async || Body::from_stream(pending::<io::Result<String>>())))
}

/// Adds the route `/flood`, whose body never ends. Returns the bytes that it has produced, and its end.
pub(crate) fn with_flood(router: Router) -> (Router, Arc<AtomicUsize>, mpsc::UnboundedReceiver<()>) {
    struct Ended(mpsc::UnboundedSender<()>);
    impl Drop for Ended {
        fn drop(&mut self) {
            _ = self.0.send(());
        }
    }
    let (produced, (sender, ended)) = (Arc::new(AtomicUsize::new(0)), mpsc::unbounded_channel());
    let counter = produced.clone();
    let flood = async move || {
        let ended = Ended(sender);
        Body::from_stream(repeat("x".repeat(8 << 10)).map(move |chunk| {
            let _held = &ended;
            counter.fetch_add(chunk.len(), Ordering::Relaxed);
            io::Result::Ok(chunk)
        }))
    };
    (router.route("/flood", get(flood)), produced, ended)
}

fn request(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n")
}

pub(crate) async fn send(address: SocketAddr, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
    stream
}

/// Reads until the text ends with `end`.
pub(crate) async fn until(stream: &mut (impl AsyncRead + Unpin), end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        let byte = timeout(PATIENCE, stream.read_u8()).await.unwrap();
        text.push(byte.unwrap_or_else(|error| panic!("{error} after {text:?}")).into());
    }
    text
}

/// Reads until the connection ends in any way.
pub(crate) async fn rest(mut stream: impl AsyncRead + Unpin) -> String {
    let mut bytes = Vec::new();
    _ = timeout(PATIENCE, stream.read_to_end(&mut bytes)).await.unwrap();
    String::from_utf8_lossy(&bytes).into()
}

pub(crate) async fn ask(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), path: &str) -> String {
    stream.write_all(request(path).as_bytes()).await.unwrap();
    until(stream, "\r\n\r\n").await + &until(stream, ".").await
}

#[track_caller]
fn check_problem(response: &str, status: u16, code: &str) {
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{response:?}"));
    assert!(head.starts_with(&format!("HTTP/1.1 {status}")) && head.contains("problem+json"), "{response}");
    let problem: serde_json::Value = serde_json::from_str(body).unwrap();
    assert_eq!([&problem["code"], &problem["effect"]], [code, "not-done"]);
}

#[tokio::test]
async fn a_head_that_cannot_be_read_gets_a_problem() {
    let server = builder(|limits| limits.head_bytes = 10_000).start(routes()).unwrap();
    for (text, status, code) in [
        (request(&format!("/?{}", "a".repeat(10_000))), 431, "head-too-large"),
        (format!("GET / HTTP/1.1\r\nx: {}\r\n\r\n", "a".repeat(8 << 20)), 431, "head-too-large"),
        (format!("GET / HTTP/1.1\r\n{}\r\n", "x: y\r\n".repeat(101)), 431, "head-too-large"),
        ("PUT / HTTP/1.1\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\n".into(), 400, "malformed"),
        ("GET /a b HTTP/1.1\r\n\r\n".into(), 400, "malformed"),
        ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".into(), 400, "malformed"),
    ] {
        let mut stream = send(server.address(), "").await;
        ask(&mut stream, "/").await;
        stream.write_all(text.as_bytes()).await.unwrap();
        check_problem(&rest(stream).await, status, code);
    }
}

// Threat: Callers of the HTTP API use up connections or memory.
#[tokio::test]
async fn a_head_that_trickles_ends_in_time_and_so_does_silence() {
    let server = builder(|limits| limits.head_time = SHORT).start(routes()).unwrap();
    let silent = send(server.address(), "").await;
    let stream = std::net::TcpStream::connect(server.address()).unwrap();
    io::Write::write_all(&mut &stream, b"GET / HTTP/1.1\r\nx: ").unwrap();
    stream.set_nonblocking(true).unwrap();
    let (reading, mut writing) = TcpStream::from_std(stream).unwrap().into_split();
    tokio::spawn(async move {
        while writing.write_all(b"a").await.is_ok() {
            sleep(SHORT / 10).await;
        }
    });
    check_problem(&rest(reading).await, 408, "slow-head");
    assert_eq!(rest(silent).await, "");
}

#[tokio::test]
async fn an_idle_connection_ends_without_a_response_but_a_quiet_stream_stays() {
    let server = builder(|limits| limits.idle_time = SHORT).start(routes()).unwrap();
    let mut quiet = send(server.address(), &request("/endless")).await;
    until(&mut quiet, "\r\n\r\n").await;
    let pipelined = send(server.address(), &request("/").repeat(3)).await;
    let responses = rest(pipelined).await;
    assert_eq!([responses.matches("HTTP/1.1").count(), responses.matches("200 OK").count()], [3, 3]);
    assert_eq!(quiet.try_read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
}

// Threat: Callers of the HTTP API use up connections or memory.
#[tokio::test]
async fn connections_without_a_request_give_way_and_streams_keep_no_probe_out() {
    let server = builder(|limits| limits.connections = 8).start(routes()).unwrap();
    let mut waiting = Vec::new();
    for number in 0..24 {
        let mut stream = send(server.address(), ["", "GET / HT", ""][number % 3]).await;
        if number % 3 == 2 {
            ask(&mut stream, "/").await;
        }
        waiting.push(stream);
    }
    let mut streams = Vec::new();
    for _ in 0..7 {
        let mut stream = send(server.address(), &request("/endless")).await;
        assert!(until(&mut stream, "\r\n\r\n").await.contains("200 OK"));
        streams.push(stream);
    }
    check_problem(&rest(send(server.address(), &request("/")).await).await, 429, "limit");
    let repeat = "PUT / HTTP/1.1\r\nHost: localhost\r\nIdempotency-Key: k\r\n\r\n";
    assert!(rest(send(server.address(), repeat).await).await.contains(r#""effect":"unknown""#));
    assert!(ask(&mut send(server.address(), "").await, "/live").await.ends_with("live."));
    for stream in waiting {
        assert_eq!(rest(stream).await, "");
    }
    // A caller that leaves frees its place, although its stream has sent nothing since.
    let mut left = streams.pop().unwrap();
    left.shutdown().await.unwrap();
    rest(left).await;
    assert!(ask(&mut send(server.address(), "").await, "/").await.contains("200 OK"));
}

// Threat: Callers of the HTTP API use up connections or memory.
#[tokio::test]
async fn a_caller_that_does_not_read_holds_few_bytes_and_is_closed() {
    let (router, produced, mut ended) = with_flood(routes());
    let server = builder(|limits| limits.write_time = SHORT).start(router).unwrap();
    let mut stream = send(server.address(), &request("/flood")).await;
    timeout(PATIENCE, ended.recv()).await.unwrap();
    let received = stream.peek(&mut vec![0; 16 << 20]).await.unwrap();
    let held = produced.load(Ordering::Relaxed).saturating_sub(received);
    // Linux fills its last segment, of up to 64 KiB. Other systems have no limit for unsent bytes.
    assert!(held < 128 << 10 || !cfg!(target_os = "linux"), "{held}");
    until(&mut stream, "200 OK").await;
}

#[tokio::test]
async fn a_caller_that_sends_a_refused_body_to_its_end_gets_the_response() {
    let server = builder(|_| ()).start(routes()).unwrap();
    let text = format!("PUT /live HTTP/1.1\r\ncontent-length: {}\r\n\r\n{}", 8 << 20, "a".repeat(8 << 20));
    assert!(rest(send(server.address(), &text).await).await.starts_with("HTTP/1.1 405"));
}

#[tokio::test]
async fn a_stop_answers_requests_in_flight_and_waits_for_no_other_connection() {
    let [begun, release] = [(); 2].map(|()| Arc::new(Notify::new()));
    let signals = (begun.clone(), release.clone());
    let slow = async move || {
        signals.0.notify_one();
        signals.1.notified().await;
        "done."
    };
    let (router, ..) = with_flood(routes().route("/slow", get(slow)));
    let server = builder(|_| ()).start(router).unwrap();
    let address = server.address();
    let [silent, partial, mut idle] =
        [send(address, "").await, send(address, "GET").await, send(address, "").await];
    ask(&mut idle, "/").await;
    let mut standing = send(address, &request("/flood")).await;
    until(&mut standing, "200 OK").await;
    let in_flight = send(address, &request("/slow")).await;
    begun.notified().await;
    let stopped = server.stop();
    for stream in [silent, partial, idle] {
        assert_eq!(rest(stream).await, "");
    }
    release.notify_one();
    let response = rest(in_flight).await;
    assert!(response.contains("connection: close") && response.ends_with("done."), "{response}");
    timeout(PATIENCE, stopped).await.unwrap();
}

#[tokio::test]
async fn a_stop_has_a_bound() {
    let server = builder(|limits| limits.stop_time = SHORT).start(routes()).unwrap();
    let mut endless = send(server.address(), &request("/endless")).await;
    until(&mut endless, "\r\n\r\n").await;
    timeout(PATIENCE, server.stop()).await.unwrap();
    assert_eq!(rest(endless).await, "");
}

/// A network in which each attempt to connect fails after a while. It notes the most attempts at one time.
#[derive(Default)]
struct Dialing {
    attempts: Arc<()>,
    most: AtomicUsize,
}

#[async_trait::async_trait]
impl Transport for Dialing {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let attempt = self.attempts.clone();
        self.most.fetch_max(Arc::strong_count(&attempt) - 1, Ordering::Relaxed);
        sleep(SHORT / 4).await;
        MemoryNetwork::new().connect(address).await
    }

    async fn listen(&self, _: &str) -> Result<Box<dyn Listener>, TransportError> {
        unreachable!("a gateway only dials")
    }
}

#[tokio::test]
async fn a_burst_of_new_callers_opens_few_connections_to_the_cluster() {
    let network = Arc::new(Dialing::default());
    let reception =
        atomix::guests::Reception::new(Atomix::builder().transport(network.clone()), "127.0.0.1:1");
    let server = builder(|_| ()).start(Gateway::builder(reception.unwrap()).build().router()).unwrap();
    let mut callers = Vec::new();
    for token in 0..40 {
        let headers = format!("authorization: Bearer {token}\r\nconnection: close");
        callers.push(
            send(server.address(), &format!("GET /v1/openapi.json HTTP/1.1\r\n{headers}\r\n\r\n")).await,
        );
    }
    for caller in callers {
        check_problem(&rest(caller).await, 503, "unavailable");
    }
    assert!((1..=8).contains(&network.most.load(Ordering::Relaxed)), "{:?}", network.most);
}

pub(crate) fn authority() -> (Authority, Issued) {
    let ca = Authority::new("prod", Validity::days(9)).unwrap();
    let own = ca.server_with_hosts(&["1"], &["127.0.0.1"], Validity::days(9)).unwrap();
    (ca, own)
}

pub(crate) fn https(own: &Issued) -> Https {
    Https::new(&TlsTransport::new(Arc::new(MemoryNetwork::new()), own.files()).unwrap()).unwrap()
}

fn connector(ca: &Authority, own: &Issued) -> TlsConnector {
    let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificate(ca.certificate_pem())).unwrap();
    let key = PrivateKeyDer::from_pem_slice(own.key_pem().as_bytes()).unwrap();
    let provider = atomix::tls::rustls::crypto::aws_lc_rs::default_provider();
    let config = ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
    let config = config.unwrap().with_root_certificates(roots);
    Arc::new(config.with_client_auth_cert(vec![certificate(own.certificate_pem())], key).unwrap()).into()
}

async fn dial(connector: &TlsConnector, server: &Server) -> TlsStream<TcpStream> {
    connector.connect(server.address().ip().into(), send(server.address(), "").await).await.unwrap()
}

// Threat: Callers of the HTTP API use up connections or memory.
#[tokio::test]
async fn stalled_handshakes_give_way_and_end_in_time() {
    let (ca, own) = authority();
    let server = builder(|limits| limits.handshakes = 2).https(https(&own)).start(routes()).unwrap();
    let oldest = send(server.address(), "\x16\x03").await;
    let _later = [send(server.address(), "").await, send(server.address(), "\x16").await];
    assert_eq!(rest(oldest).await, "");
    let ada = connector(&ca, &ca.client("ada", Validity::days(1)).unwrap());
    for _ in 0..2 {
        let mut stream = dial(&ada, &server).await;
        assert!(ask(&mut stream, "/").await.contains("atomix://prod/client/ada"));
        assert_ne!(stream.get_ref().1.handshake_kind(), Some(HandshakeKind::Resumed));
    }
    let server = builder(|limits| limits.handshake_time = SHORT).https(https(&own)).start(routes()).unwrap();
    assert_eq!(rest(send(server.address(), "\x16\x03").await).await, "");
}

#[tokio::test]
async fn a_stream_ends_when_the_callers_certificate_expires() {
    let (ca, own) = authority();
    let server = builder(|_| ()).https(https(&own)).start(routes()).unwrap();
    // On a busy machine, a short certificate may expire before its handshake.
    for seconds in [2, 8, 32] {
        let end = SystemTime::now() + Duration::from_secs(seconds);
        let ada = connector(&ca, &ca.client("ada", Validity::between(end - NEVER, end)).unwrap());
        let mut stream = dial(&ada, &server).await;
        _ = stream.write_all(request("/endless").as_bytes()).await;
        if rest(stream).await.contains("200 OK") {
            return;
        }
    }
    panic!("no stream has begun");
}

// Threat: A caller of the HTTP API uses the rights of the server.
#[tokio::test]
async fn the_gateway_of_a_cluster_with_tls_is_never_served_in_the_clear() {
    let (ca, own) = authority();
    let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let data = tempfile::tempdir().unwrap();
    let replica = patient(Replica::builder(&*address)).data_dir(data.path()).tls(own.files());
    let replica = replica.bootstrap([&*address]).await.unwrap();
    let gateway = Gateway::builder(&replica.atomix()).build();
    let server = builder(|_| ()).gateway(&gateway).start(gateway.router()).unwrap();
    check_problem(&rest(send(server.address(), &request("/v1/openapi.json")).await).await, 400, "malformed");

    let ada = ca.client("ada", Validity::days(1)).unwrap();
    let client = Atomix::builder().tls(ada.files()).connect(&*address).await.unwrap();
    let of_client = Gateway::builder(&client).build();
    let refused = builder(|_| ()).gateway(&of_client).start(of_client.router()).unwrap_err();
    assert!(refused.to_string().contains("with_certificate"), "{refused}");

    let mut stream = dial(&connector(&ca, &ada), &server).await;
    stream.write_all(request("/v1/topics/events/news").as_bytes()).await.unwrap();
    until(&mut stream, "event: ready").await;
    timeout(PATIENCE, server.stop()).await.unwrap();
    assert!(rest(stream).await.contains("this server is stopping"));
}
