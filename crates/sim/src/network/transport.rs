//! The simulated `Transport` for Atomix clients and servers. Each frame is sent as one chunk of data on a
//! simulated socket.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use atomix_transport::{Connection, FrameReceiver, FrameSender, Listener, Transport, TransportError};
use bytes::Bytes;
use rand::RngExt;

use super::socket::{End, Port};
use crate::shared::{ProcessId, state};

/// The maximum frame size, which is the same as for the TCP transport.
const FRAME_BYTES: usize = 4 << 20;

/// A special address that resolves to all servers. It can't conflict with a machine's address, because `*`
/// isn't allowed in machine names.
pub(crate) const SEEDS: &str = "*servers:8701";

pub(crate) struct Frames(pub(crate) ProcessId);

#[async_trait]
impl Transport for Frames {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let mut found = self.resolve(address).await?;
        let chosen = if found.len() > 1 {
            state().machines[self.0.machine].devices.random_range(0..found.len())
        } else {
            0
        };
        let address = &if found.is_empty() { address.into() } else { found.swap_remove(chosen) };
        if !state().may_dial(self.0.machine, address) {
            let reason = "neighbors should only dial other neighbors".into();
            return Err(TransportError::Unreachable { address: address.into(), reason });
        }
        let connected = End::connect(self.0, address).await.map(connection);
        connected.map_err(|error| TransportError::Unreachable {
            address: address.into(),
            reason: error.to_string(),
        })
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        match Port::bind(self.0, address) {
            Ok(port) => Ok(Box::new(port)),
            Err(error) => {
                Err(TransportError::CannotListen { address: address.into(), reason: error.to_string() })
            }
        }
    }

    async fn resolve(&self, address: &str) -> Result<Vec<String>, TransportError> {
        Ok(if address == SEEDS { state().seeds_of(self.0.machine) } else { vec![address.into()] })
    }

    fn frame_bytes(&self) -> usize {
        FRAME_BYTES
    }
}

#[async_trait]
impl Listener for Port {
    async fn accept(&mut self) -> Result<Connection, TransportError> {
        Ok(connection(Port::accept(self).await))
    }

    fn address(&self) -> String {
        Port::address(self)
    }

    fn is_exposed(&self) -> Option<bool> {
        Some(false)
    }
}

fn connection(end: End) -> Connection {
    let end = Arc::new(end);
    Connection {
        peer: None,
        remote: end.remote(),
        sender: Box::new(SendHalf(end.clone())),
        receiver: Box::new(ReceiveHalf(end)),
    }
}

fn lost(error: io::Error) -> TransportError {
    TransportError::Lost(error.to_string())
}

struct SendHalf(Arc<End>);

#[async_trait]
impl FrameSender for SendHalf {
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError> {
        if let Some(length) = frames.iter().map(Bytes::len).find(|length| *length > FRAME_BYTES) {
            return Err(TransportError::BadFrame(format!(
                "a frame of {length} bytes exceeds the limit of {FRAME_BYTES}"
            )));
        }
        while !frames.is_empty() {
            poll_fn(|context| self.0.poll_send(context, false, |room| take_beginning_within(room, frames)))
                .await
                .map_err(lost)?;
        }
        Ok(())
    }
}

/// Removes and returns the frames that start within the first `room` bytes. The last of them may extend
/// beyond `room`.
fn take_beginning_within(room: usize, frames: &mut Vec<Bytes>) -> Vec<Bytes> {
    let starts = frames.iter().scan(0, |end, frame| Some(std::mem::replace(end, *end + frame.len())));
    let count = starts.take_while(|start| *start < room).count();
    frames.drain(..count).collect()
}

impl Drop for SendHalf {
    fn drop(&mut self) {
        self.0.shut_down();
    }
}

struct ReceiveHalf(Arc<End>);

#[async_trait]
impl FrameReceiver for ReceiveHalf {
    async fn receive(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError> {
        let receive = poll_fn(|context| {
            self.0.poll_receive(context, |inbox| {
                let bytes = inbox.iter().map(Bytes::len).sum();
                // Copy the data, as a real socket does. Otherwise, the receiver would hold on to allocations
                // that count toward the sender's heap usage.
                frames.extend(inbox.drain(..).map(|frame| Bytes::copy_from_slice(&frame)));
                bytes
            })
        });
        receive.await.map_err(lost)
    }
}
