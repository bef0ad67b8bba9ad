//! Adds latency to every connection to a member by routing it through a proxy.
//!
//! Each member listens on a hidden loopback address, but advertises the same port on the usual address, where
//! its proxy listens. Every connection therefore goes through exactly one proxy, even after a redirect.

use std::time::{Duration, Instant};

use harness::figures::Figures;
use harness::task::Result;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};

use crate::measure::proxy::Proxy;
use crate::peers::system::address;

/// Delay in each direction.
pub(super) const DELAY: Duration = Duration::from_millis(1);
pub(crate) const HIDDEN_HOST: &str = "127.0.0.2";
const PROBES: usize = 100;

pub(crate) struct Network {
    proxies: Vec<Proxy>,
    /// The proxies have their own thread, so that they don't wait for the clients' tasks.
    runtime: Option<Runtime>,
}

impl Network {
    pub(crate) fn new() -> Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        Ok(Network { proxies: Vec::new(), runtime: Some(runtime) })
    }

    /// Forwards a port of the usual host to the hidden one.
    pub(crate) fn forward(&mut self, port: u16) -> Result<()> {
        self.proxy(&address(port), &format!("{HIDDEN_HOST}:{port}")).map(drop)
    }

    /// Starts a proxy, and returns its address.
    fn proxy(&mut self, at: &str, to: &str) -> Result<String> {
        let _entered = self.runtime.as_ref().map(Runtime::enter);
        let proxy = Proxy::start(at, to, DELAY)?;
        let address = proxy.address.clone();
        self.proxies.push(proxy);
        Ok(address)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // A plain drop would block, which tokio forbids within another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Returns the median time of a byte's way through a proxy and back.
pub(super) async fn round_trip() -> Result<Duration> {
    let listener = TcpListener::bind((HIDDEN_HOST, 0)).await?;
    let mut network = Network::new()?;
    let mut near =
        TcpStream::connect(network.proxy(&address(0), &listener.local_addr()?.to_string())?).await?;
    let (mut far, _) = listener.accept().await?;
    let mut figures = Figures::default();
    for _ in 0..PROBES {
        let begin = Instant::now();
        near.write_u8(1).await?;
        let byte = far.read_u8().await?;
        far.write_u8(byte).await?;
        near.read_u8().await?;
        figures.add(begin, Instant::now());
    }
    Ok(Duration::from_secs_f64(figures.milliseconds(0.5) / 1e3))
}
