//! Asks a server for its *nameplate*, a frame that contains its cluster name, without an extra round trip.
//!
//! The request goes out in the same write as the caller's handshake. A server older than 0.1.4 responds by
//! closing the connection, so this module then reconnects and resends the handshake alone. The caller sees a
//! single connection either way.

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
/// A connection's receiver, and the first frames that it received after the server's cluster name. The list
/// is empty if the connection closed.
type Answer = (Box<dyn FrameReceiver>, Vec<Bytes>);

/// Connects to a server, and arranges for `check` to be called with the server's nameplate (the frame that
/// contains its cluster name) and the ID of its data directory.
///
/// The caller must send its handshake and then wait for the response. If `check` rejects the server, the
/// caller receives an error instead of the response. `check` isn't called if no nameplate arrives.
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
        // A server older than 0.1.4 closes the connection when it is asked for its cluster name, so reconnect
        // and send only the handshake.
        if matches!(received, Ok(false) | Err(TransportError::Lost(_)))
            && let Ok(handshake) = recorded.try_recv()
        {
            let greeted = match greet_earlier_release(&*transport, &address, &handshake).await {
                // If several servers share this address, each connection goes to the next one. During an
                // upgrade, the reconnect may therefore have reached a newer server instead of the old one, so
                // try once more.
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
        // The first frame is normally the nameplate, which contains the server's cluster name. A server sends
        // it only once, so it is missing if an inner transport already read it. In that case, the inner
        // transport also checked the name.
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

/// A sender that adds a request for the server's cluster name to the first write.
struct Sender {
    inner: Box<dyn FrameSender>,
    /// Passes a copy of the handshake to the receiver, in case it has to be resent. `None` after the first
    /// write.
    record: Option<oneshot::Sender<Vec<Bytes>>>,
    /// Delivers the sender of the new connection if the receiver had to reconnect to a server older than
    /// 0.1.4.
    replacement: oneshot::Receiver<Box<dyn FrameSender>>,
}

// `Sender` and `Receiver` implement their traits by hand so that they can return the inner future directly.
// `async_trait` would allocate a second future for every write and read.
impl FrameSender for Sender {
    fn send<'s, 'f, 'a>(&'s mut self, frames: &'f mut Vec<Bytes>) -> Pending<'a, ()>
    where
        's: 'a,
        'f: 'a,
    {
        if let Some(record) = self.record.take() {
            // An outer transport may also have asked for the cluster name. Remove its request, so that we
            // send exactly one.
            frames.retain(|frame| Nameplate::decode(frame).is_none());
            _ = record.send(frames.clone());
            frames.insert(0, Nameplate::default().encode());
        } else if let Ok(replacement) = self.replacement.try_recv() {
            self.inner = replacement;
        }
        self.inner.send(frames)
    }
}

/// A receiver that checks the server's cluster name before it passes on any frames. The caller never sees the
/// frame that contains the name.
enum Receiver {
    /// Waiting for the server's first response. Storing the future here makes `receive` cancel safe.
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
