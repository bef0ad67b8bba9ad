//! Tests how the server handles a caller's HTTP/2 protocol errors. The test client writes raw frames, because
//! an HTTP/2 library wouldn't make these errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use atomix_http::server::{ConnectionLimits, Server};
use axum::Router;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A test that waits this long has hung.
const PATIENCE: Duration = Duration::from_secs(60);

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const CANCEL: [u8; 4] = [0, 0, 0, 8];
const ENHANCE_YOUR_CALM: [u8; 4] = [0, 0, 0, 11];
/// `POST`, `http` and `/`, from the static table of headers.
const REQUEST: &[u8] = &[0x83, 0x86, 0x84];

struct Client {
    socket: BufReader<TcpStream>,
    stream: u32,
}

/// What the server answers to one stream.
#[derive(Debug, PartialEq)]
enum Answer {
    Response,
    Reset,
    Disconnected,
}

impl Client {
    async fn connect(server: &Server) -> Self {
        let mut socket = TcpStream::connect(server.address()).await.unwrap();
        socket.set_nodelay(true).unwrap();
        socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        let mut client = Client { socket: BufReader::new(socket), stream: 0 };
        client.send(SETTINGS, 0, &[]).await;
        client
    }

    async fn send(&mut self, kind: u8, flags: u8, payload: &[u8]) {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        let frame = [&length[1..], &[kind, flags], &self.stream.to_be_bytes(), payload].concat();
        self.socket.write_all(&frame).await.unwrap();
    }

    async fn open(&mut self, flags: u8, headers: &[u8]) {
        self.stream = (self.stream + 1) | 1;
        self.send(HEADERS, END_HEADERS | flags, headers).await;
    }

    /// Returns the first answer to the latest stream.
    async fn answer(&mut self) -> Answer {
        loop {
            let mut head = [0; 9];
            timeout(PATIENCE, self.socket.read_exact(&mut head)).await.unwrap().unwrap();
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            self.socket.read_exact(&mut payload).await.unwrap();
            let is_latest = head[5..] == self.stream.to_be_bytes();
            match head[3] {
                HEADERS if is_latest => return Answer::Response,
                RST_STREAM if is_latest => return Answer::Reset,
                GOAWAY => {
                    assert_eq!(payload[4..8], ENHANCE_YOUR_CALM);
                    let rest = timeout(PATIENCE, self.socket.read_u8()).await.unwrap();
                    assert!(rest.is_err(), "the connection ends");
                    return Answer::Disconnected;
                }
                _ => {}
            }
        }
    }

    async fn call(&mut self) -> Answer {
        self.open(END_STREAM, REQUEST).await;
        self.answer().await
    }

    async fn make(&mut self, mistake: Mistake) -> Answer {
        match mistake {
            Mistake::NoMethod => self.open(END_STREAM, &REQUEST[1..]).await,
            Mistake::DataAfterTheEnd => {
                assert_eq!(self.call().await, Answer::Response);
                self.send(DATA, 0, b"late").await;
            }
            Mistake::WindowOverflow => {
                // The route `/index.html` never answers.
                self.open(END_STREAM, &[0x83, 0x86, 0x85]).await;
                self.send(WINDOW_UPDATE, 0, &i32::MAX.to_be_bytes()).await;
            }
        }
        self.answer().await
    }
}

#[derive(Clone, Copy, Debug)]
enum Mistake {
    NoMethod,
    DataAfterTheEnd,
    WindowOverflow,
}

/// Counts the refusals with the label `http2`.
#[derive(Default)]
struct Refusals(Arc<AtomicU64>);

impl Recorder for Refusals {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let is_wanted = key.labels().any(|label| label.value() == "http2");
        if is_wanted { Counter::from_arc(self.0.clone()) } else { Counter::noop() }
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

fn server(stream_errors: usize) -> Server {
    let mut limits = ConnectionLimits::default();
    limits.stream_errors = stream_errors;
    let routes = Router::new().route("/index.html", axum::routing::post(std::future::pending::<()>));
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    Server::builder(listener).http2().limits(limits).start(routes).unwrap()
}

#[tokio::test]
async fn a_caller_that_passes_the_limit_of_errors_is_disconnected() {
    for (mistake, limit) in [
        (Mistake::NoMethod, ConnectionLimits::default().stream_errors),
        (Mistake::DataAfterTheEnd, 10),
        (Mistake::WindowOverflow, 10),
    ] {
        let refusals = Refusals::default();
        let server = metrics::with_local_recorder(&refusals, || server(limit));
        let mut other = Client::connect(&server).await;
        assert_eq!(other.call().await, Answer::Response);
        let mut client = Client::connect(&server).await;
        for _ in 0..limit {
            assert_eq!(client.make(mistake).await, Answer::Reset, "{mistake:?}");
        }
        assert_eq!(client.call().await, Answer::Response, "{mistake:?}");
        assert_eq!(client.make(mistake).await, Answer::Disconnected, "{mistake:?}");
        assert_eq!(other.call().await, Answer::Response, "{mistake:?}");
        assert_eq!(refusals.0.load(Ordering::Relaxed), 1, "{mistake:?}");
    }
}

#[tokio::test]
async fn a_list_of_addresses_passes_as_authority() {
    let server = server(10);
    let mut client = Client::connect(&server).await;
    // A field of 12,415 bytes, so that the frame needs several reads.
    let long = [&b"\x00\x01a\x7f\x80\x60"[..], &[b'a'; 12_415][..]].concat();
    // The first request puts the list into the table of headers, and the second takes it from there.
    for authority in [&b"\x41\x07a:1,b:2"[..], &b"\xbe"[..], &b"\x01\x10#initially=[a:1]"[..]] {
        client.open(END_STREAM, &[REQUEST, authority, &long[..]].concat()).await;
        assert_eq!(client.answer().await, Answer::Response);
    }
}

#[tokio::test]
async fn cancelled_calls_and_early_responses_are_no_errors() {
    let server = server(10);
    let mut client = Client::connect(&server).await;
    for _ in 0..500 {
        client.open(0, REQUEST).await;
        client.send(RST_STREAM, 0, &CANCEL).await;
        // The server refuses this call before its body arrives.
        client.open(0, REQUEST).await;
        assert_eq!(client.answer().await, Answer::Response);
        client.send(DATA, END_STREAM, b"a body").await;
    }
    assert_eq!(client.call().await, Answer::Response);
}
