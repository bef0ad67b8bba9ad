//! `cargo xtask bench bus`: compares requests over a message bus with plain requests and responses over the
//! same transport.

use std::sync::Arc;
use std::time::{Duration, Instant};

use atomix::{Atomix, DistributedMessageBus, Transport};
use atomix_cli::cluster::Cluster;
use atomix_transport::Connection;
use atomix_transport_tcp::TcpTransport;
use bytes::Bytes;
use harness::task::{Problem, Result};
use tokio::sync::{mpsc, oneshot};

use crate::measure::rounds::median;
use crate::measure::workers::closed_loop;

/// Numbers of requests in flight.
const OUTSTANDING: [usize; 2] = [1, 64];
/// Rounds of each of the two ways, in turn.
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(1);
/// Length of a request and of a reply.
const MESSAGE: usize = 64;

/// A message, and the channel for its reply.
type Request = (Bytes, oneshot::Sender<Bytes>);

/// Requests over a connection whose other end returns each frame.
struct Bare(mpsc::UnboundedSender<Request>);

impl Bare {
    async fn request(self: Arc<Self>, message: Bytes) -> Result<Bytes> {
        let (sender, answer) = oneshot::channel();
        self.0.send((message, sender))?;
        Ok(answer.await?)
    }

    async fn start() -> Result<Self> {
        let transport = TcpTransport::default();
        let mut listener = transport.listen("127.0.0.1:0").await?;
        let address = listener.address();
        tokio::spawn(async move {
            let mut connection = listener.accept().await?;
            let mut frames = Vec::new();
            while connection.receiver.receive(&mut frames).await? {
                connection.sender.send(&mut frames).await?;
            }
            Ok::<_, Problem>(())
        });
        let Connection { mut sender, mut receiver, .. } = transport.connect(&address).await?;
        let (requests, mut requested) = mpsc::unbounded_channel::<Request>();
        let (waits, mut waiting) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut frames = Vec::new();
            let mut requests = Vec::new();
            while requested.recv_many(&mut requests, usize::MAX).await > 0 {
                for (message, answer) in requests.drain(..) {
                    frames.push(message);
                    waits.send(answer)?;
                }
                sender.send(&mut frames).await?;
            }
            Ok::<_, Problem>(())
        });
        tokio::spawn(async move {
            let mut frames = Vec::new();
            while receiver.receive(&mut frames).await? {
                for frame in frames.drain(..) {
                    let _ = waiting.recv().await.ok_or("a reply without a request")?.send(frame);
                }
            }
            Ok::<_, Problem>(())
        });
        Ok(Bare(requests))
    }
}

/// Measures. The only check is that each reply repeats its request.
pub(super) async fn run(cluster: &Cluster) -> Result<bool> {
    println!(
        "bus: messages of {MESSAGE} bytes between two clients in one process, over TCP on loopback; medians of {ROUNDS} alternating rounds of {ROUND:?}"
    );
    let one = Arc::new(open(cluster).await?);
    let other = open(cluster).await?;
    let mut consumer = other.consumer::<Bytes, Bytes>("echo").await?;
    tokio::spawn(async move {
        while let Ok(request) = consumer.next().await {
            let answer = request.message().clone();
            request.reply(&answer)?;
        }
        Ok::<_, Problem>(())
    });
    let bare = Arc::new(Bare::start().await?);
    for outstanding in OUTSTANDING {
        let mut over_bus = Vec::new();
        let mut over_bare = Vec::new();
        for _ in 0..ROUNDS {
            over_bus.push(round(&one, outstanding, request).await?);
            over_bare.push(round(&bare, outstanding, Bare::request).await?);
        }
        let ((rate, p50), (bare_rate, bare_p50)) = (medians(over_bus), medians(over_bare));
        println!(
            "{outstanding:>3} outstanding: bus {rate:.0}/s, p50 {p50:.0} us; bare {bare_rate:.0}/s, p50 {bare_p50:.0} us; ratio of the rates {:.2}",
            rate / bare_rate
        );
    }
    Ok(true)
}

async fn open(cluster: &Cluster) -> Result<DistributedMessageBus> {
    let client = Atomix::connect(cluster.addresses()).await?;
    let bus = client.bus("/bench/bus").await?;
    bus.open("127.0.0.1:0").await?;
    Ok(bus)
}

async fn request(bus: Arc<DistributedMessageBus>, message: Bytes) -> Result<Bytes> {
    Ok(bus.producer("echo").send(&message).await?)
}

/// Returns the requests per second, and the median of their latency in microseconds.
async fn round<T: Send + Sync + 'static, F: Future<Output = Result<Bytes>> + Send + 'static>(
    through: &Arc<T>,
    outstanding: usize,
    request: fn(Arc<T>, Bytes) -> F,
) -> Result<(f64, f64)> {
    let through = through.clone();
    let begin = Instant::now();
    let echo = move |_| {
        let reply = request(through.clone(), Bytes::from_static(&[7; MESSAGE]));
        async move {
            ensure!(*reply.await? == [7; MESSAGE], "a reply differs from its request");
            Ok(())
        }
    };
    let figures = closed_loop(outstanding, begin..begin + ROUND, |_| echo.clone()).await?;
    Ok((figures.rate(), figures.milliseconds(0.5) * 1e3))
}

fn medians(rounds: Vec<(f64, f64)>) -> (f64, f64) {
    let (rates, times): (Vec<_>, Vec<_>) = rounds.into_iter().unzip();
    (median(&rates), median(&times))
}
