//! Asks a server for its nameplate in the same write as the handshake, so that the answer costs no round trip.

use std::pin::Pin;
use std::sync::Arc;

use atomix_protocol::Incarnation;
use atomix_protocol::codec::Frame;
use atomix_protocol::nameplate::Nameplate;
use atomix_transport::{Connection, FrameReceiver, FrameSender, Transport, TransportError};
use bytes::Bytes;
use tokio::sync::oneshot;

use crate::cluster_name::{NAME_NOT_REPORTED, connect_to_earlier_release};

type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, TransportError>> + Send + 'a>>;
/// The receiver of a connection, and its first frames after the nameplate. It has none if it has closed.
type Answer = (Box<dyn FrameReceiver>, Vec<Bytes>);

/// Connects to a server. The caller must send its handshake and wait for the answer, which it gets only if `check`
/// accepts the server's nameplate and data directory.
pub(crate) async fn connect(
    transport: Arc<dyn Transport>,
    address: &str,
    check: impl FnOnce(Nameplate, Option<Incarnation>) -> Result<(), String> + Send + 'static,
) -> Result<Connection, TransportError> {
    let Connection { peer, remote, sender, mut receiver } = transport.connect(address).await?;
    let (record, mut recorded) = oneshot::channel::<Vec<Bytes>>();
    let (replace, replacement) = oneshot::channel();
    let address = address.to_owned();
    let answer = async move {
        let mut frames = Vec::new();
        let received = receiver.receive(&mut frames).await;
        // A server before 0.1.4 closes the connection at the request, so it gets the handshake alone.
        if matches!(received, Ok(false) | Err(TransportError::Lost(_)))
            && let Ok(handshake) = recorded.try_recv()
        {
            let greeted = match greet_earlier_release(&*transport, &address, &handshake).await {
                // The servers behind one address take turns, and during an upgrade the next one may be a new one.
                Err(TransportError::Lost(why)) if why == NAME_NOT_REPORTED => {
                    greet_earlier_release(&*transport, &address, &handshake).await
                }
                greeted => greeted,
            };
            if let Ok((sender, answer)) = greeted {
                _ = replace.send(sender);
                return Ok(answer);
            }
        }
        received?;
        // A server sends its nameplate once. If an inner transport has taken it, that one has checked the name.
        if let Some(plate) = frames.first().and_then(Nameplate::decode) {
            frames.remove(0);
            if frames.is_empty() {
                receiver.receive(&mut frames).await?;
            }
            let directory = match frames.first().map(Frame::decode) {
                Some(Ok(Frame::Hello(hello))) => Some(hello.incarnation),
                _ => None,
            };
            check(plate, directory).map_err(|reason| TransportError::Unreachable { address, reason })?;
        }
        Ok((receiver, frames))
    };
    let sender = Box::new(Sender { inner: sender, record: Some(record), replacement });
    Ok(Connection { peer, remote, sender, receiver: Box::new(Receiver::Waiting(Box::pin(answer))) })
}

async fn greet_earlier_release(
    transport: &dyn Transport,
    address: &str,
    handshake: &[Bytes],
) -> Result<(Box<dyn FrameSender>, Answer), TransportError> {
    let Connection { mut sender, mut receiver, .. } = connect_to_earlier_release(transport, address).await?;
    sender.send(&mut handshake.to_vec()).await?;
    let mut frames = Vec::new();
    receiver.receive(&mut frames).await?;
    Ok((sender, (receiver, frames)))
}

struct Sender {
    inner: Box<dyn FrameSender>,
    /// Takes a copy of the handshake, until that is sent.
    record: Option<oneshot::Sender<Vec<Bytes>>>,
    /// The sender of the second connection to a server before 0.1.4.
    replacement: oneshot::Receiver<Box<dyn FrameSender>>,
}

// Both halves return the inner future. `async_trait` would allocate a second one for each write and read.
impl FrameSender for Sender {
    fn send<'s, 'f, 'a>(&'s mut self, frames: &'f mut Vec<Bytes>) -> Pending<'a, ()>
    where
        's: 'a,
        'f: 'a,
    {
        if let Some(record) = self.record.take() {
            // An outer transport may have added the same request.
            frames.retain(|frame| Nameplate::decode(frame).is_none());
            _ = record.send(frames.clone());
            frames.insert(0, Nameplate::default().encode());
        } else if let Ok(replacement) = self.replacement.try_recv() {
            self.inner = replacement;
        }
        self.inner.send(frames)
    }
}

enum Receiver {
    /// The future is kept here, so that a call that is dropped loses nothing.
    Waiting(Pending<'static, Answer>),
    Open(Box<dyn FrameReceiver>),
    Failed,
}

impl Receiver {
    async fn receive_answer(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError> {
        let Receiver::Waiting(answer) = self else { return Ok(false) };
        let answer = answer.await;
        *self = Receiver::Failed;
        let (inner, first) = answer?;
        *self = Receiver::Open(inner);
        let goes_on = !first.is_empty();
        frames.extend(first);
        Ok(goes_on)
    }
}

impl FrameReceiver for Receiver {
    fn receive<'s, 'f, 'a>(&'s mut self, frames: &'f mut Vec<Bytes>) -> Pending<'a, bool>
    where
        's: 'a,
        'f: 'a,
    {
        match self {
            Receiver::Open(inner) => inner.receive(frames),
            _ => Box::pin(self.receive_answer(frames)),
        }
    }
}
