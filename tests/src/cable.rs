//! A client's network that can be cut.

use std::fmt;
use std::sync::Arc;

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
}

impl Cable {
    /// A cable to this network.
    #[must_use]
    pub fn new(network: Arc<dyn Transport>) -> Self {
        Cable { network, is_cut: watch::Sender::new(false), leads_to: None }
    }

    /// Connections to other addresses are never cut.
    #[must_use]
    pub fn only_to<'a>(self, addresses: impl Iterator<Item = &'a str>) -> Self {
        Cable { leads_to: Some(addresses.map(str::to_owned).collect()), ..self }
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

async fn mended(is_cut: &watch::Sender<bool>) {
    is_cut.subscribe().wait_for(|is_cut| !is_cut).await.expect("the sender is here");
}

#[async_trait]
impl Transport for Cable {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        if self.leads_to.as_ref().is_some_and(|known| !known.iter().any(|known| known == address)) {
            return self.network.connect(address).await;
        }
        mended(&self.is_cut).await;
        let connection = self.network.connect(address).await?;
        let sender = Box::new(End { half: connection.sender, is_cut: self.is_cut.clone() });
        let receiver = Box::new(End { half: connection.receiver, is_cut: self.is_cut.clone() });
        Ok(Connection { sender, receiver, ..connection })
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.network.listen(address).await
    }
}

struct End<T> {
    half: T,
    is_cut: watch::Sender<bool>,
}

#[async_trait]
impl FrameSender for End<Box<dyn FrameSender>> {
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError> {
        mended(&self.is_cut).await;
        self.half.send(frames).await
    }
}

#[async_trait]
impl FrameReceiver for End<Box<dyn FrameReceiver>> {
    async fn receive(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError> {
        let goes_on = self.half.receive(frames).await;
        mended(&self.is_cut).await;
        goes_on
    }
}
