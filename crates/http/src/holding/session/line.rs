//! The connections of a session's client. They keep the client from giving back what the gateway has
//! promised.
//!
//! A client closes its session when its runtime stops, and a guard sends a release when it is dropped. That
//! suits a program that ends with its guards. A caller outlives the gateway, and goes on counting on its
//! grants.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use atomix_protocol::GroupId;
use atomix_protocol::client::ClientRequest;
use atomix_protocol::codec::Frame;
use atomix_transport::{Connection, FrameSender, Listener, Transport, TransportError};
use bytes::Bytes;

/// A transport that can be cut. The cluster then ends the session by its timeout, as after a crash.
#[derive(Clone)]
pub(super) struct Line {
    transport: Arc<dyn Transport>,
    switches: Arc<Switches>,
}

struct Switches {
    is_guarded: AtomicBool,
    is_cut: AtomicBool,
    /// The frame that closes a session.
    close: Bytes,
}

impl Line {
    pub(super) fn new(transport: Arc<dyn Transport>) -> Self {
        let close = Frame::Request(ClientRequest::Close).encode(GroupId::DEFAULT);
        let switches = Switches { is_guarded: false.into(), is_cut: false.into(), close };
        Line { transport, switches: Arc::new(switches) }
    }

    /// While the line is guarded, a request to close the session cuts it. A runtime that stops drops its
    /// tasks in any order, so the client may try that before any code of the gateway runs.
    pub(super) fn guard(&self, is_guarded: bool) {
        self.switches.is_guarded.store(is_guarded, Ordering::SeqCst);
    }

    pub(super) fn cut_if_guarded(&self) {
        self.switches.cut_if_guarded();
    }
}

impl Switches {
    fn cut_if_guarded(&self) {
        self.is_cut.fetch_or(self.is_guarded.load(Ordering::SeqCst), Ordering::SeqCst);
    }

    fn check(&self) -> Result<(), TransportError> {
        if self.is_cut.load(Ordering::SeqCst) {
            return Err(TransportError::Lost("the gateway leaves the session to its timeout".into()));
        }
        Ok(())
    }
}

#[async_trait]
impl Transport for Line {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        self.switches.check()?;
        let connection = self.transport.connect(address).await?;
        let sender = Box::new(Sender { inner: connection.sender, switches: self.switches.clone() });
        Ok(Connection { sender, ..connection })
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.transport.listen(address).await
    }

    fn addresses(&self, written: &[String]) -> Result<Vec<String>, TransportError> {
        self.transport.addresses(written)
    }

    fn frame_bytes(&self) -> usize {
        self.transport.frame_bytes()
    }
}

struct Sender {
    inner: Box<dyn FrameSender>,
    switches: Arc<Switches>,
}

#[async_trait]
impl FrameSender for Sender {
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError> {
        if frames.contains(&self.switches.close) {
            self.switches.cut_if_guarded();
        }
        self.switches.check()?;
        self.inner.send(frames).await
    }
}
