//! A transport that lets a test disconnect a client from the network, or add latency.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use atomix::Transport;
use atomix_transport::{Connection, FrameReceiver, FrameSender, Listener, TransportError};
use bytes::Bytes;
use tokio::sync::watch;

/// A client's network, which can be cut. Then nothing arrives, and no connection ends: so it is with a broken
/// cable. Clones are one cable.
#[derive(Clone)]
pub struct Cable {
    network: Arc<dyn Transport>,
    is_cut: watch::Sender<bool>,
    /// Leads only to these addresses. `None`: to all.
    leads_to: Option<Vec<String>>,
    latency: Duration,
}

impl Cable {
    /// A cable to this network.
    #[must_use]
    pub fn new(network: Arc<dyn Transport>) -> Self {
        Cable { network, is_cut: watch::Sender::new(false), leads_to: None, latency: Duration::ZERO }
    }

    /// Connections to other addresses are never cut.
    #[must_use]
    pub fn only_to<'a>(self, addresses: impl Iterator<Item = &'a str>) -> Self {
        Cable { leads_to: Some(addresses.map(str::to_owned).collect()), ..self }
    }

    /// Delays frames in both directions. In virtual time, a request is otherwise answered at the moment of
    /// its call: no fault could hit it, and a busy client would stop the clock.
    #[must_use]
    pub fn with_latency(self, latency: Duration) -> Self {
        Cable { latency, ..self }
    }

    /// From now on, nothing arrives.
    pub fn cut(&self) {
        self.is_cut.send_replace(true);
    }

    /// What was held up arrives now.
    pub fn mend(&self) {
        self.is_cut.send_replace(false);
    }
}

impl fmt::Debug for Cable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cable").field("is_cut", &*self.is_cut.borrow()).finish_non_exhaustive()
    }
}

impl Cable {
    /// Waits until frames have passed the cable.
    async fn passed(&self) {
        if !self.latency.is_zero() {
            tokio::time::sleep(self.latency).await;
        }
        self.is_cut.subscribe().wait_for(|is_cut| !is_cut).await.expect("the sender is here");
    }
}

#[async_trait]
impl Transport for Cable {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        if self.leads_to.as_ref().is_some_and(|known| !known.iter().any(|known| known == address)) {
            return self.network.connect(address).await;
        }
        self.passed().await;
        let connection = self.network.connect(address).await?;
        let sender = Box::new(End { half: connection.sender, cable: self.clone() });
        let receiver = Box::new(End { half: connection.receiver, cable: self.clone() });
        Ok(Connection { sender, receiver, ..connection })
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.network.listen(address).await
    }
}

struct End<T> {
    half: T,
    cable: Cable,
}

#[async_trait]
impl FrameSender for End<Box<dyn FrameSender>> {
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError> {
        self.cable.passed().await;
        self.half.send(frames).await
    }
}

#[async_trait]
impl FrameReceiver for End<Box<dyn FrameReceiver>> {
    async fn receive(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError> {
        let goes_on = self.half.receive(frames).await;
        self.cable.passed().await;
        goes_on
    }
}
