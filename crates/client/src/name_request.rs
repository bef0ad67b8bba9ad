//! Asks a server for its *nameplate*, a frame that contains its cluster name, without an extra round trip.
//!
//! The request goes out in the same write as the caller's handshake.

use std::pin::Pin;

use atomix_protocol::codec::Frame;
use atomix_protocol::nameplate::Nameplate;
use atomix_protocol::{GroupId, Incarnation, too_old};
use atomix_transport::{Connection, FrameReceiver, FrameSender, Transport, TransportError};
use bytes::Bytes;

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
    transport: &dyn Transport,
    address: &str,
    check: impl FnOnce(Nameplate, Option<Incarnation>) -> Result<(), String> + Send + 'static,
) -> Result<Connection, TransportError> {
    let Connection { peer, remote, sender, mut receiver } = transport.connect(address).await?;
    let address = address.to_owned();
    let answer = async move {
        let mut frames = Vec::new();
        if !receiver.receive(&mut frames).await? {
            return Err(TransportError::Lost(too_old::silent_server()));
        }
        // The first frame is normally the nameplate, which contains the server's cluster name. A server sends
        // it only once, so it is missing if an inner transport already read it. In that case, the inner
        // transport also checked the name.
        if let Some(Ok(Frame::Nameplate(plate))) = frames.first().map(Frame::decode_first) {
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
    let sender = Box::new(Sender { inner: sender, has_asked: false });
    Ok(Connection { peer, remote, sender, receiver: Box::new(Receiver::Waiting(Box::pin(answer))) })
}

/// A sender that adds a request for the server's cluster name to the first write.
struct Sender {
    inner: Box<dyn FrameSender>,
    has_asked: bool,
}

// `Sender` and `Receiver` implement their traits by hand so that they can return the inner future directly.
// `async_trait` would allocate a second future for every write and read.
impl FrameSender for Sender {
    fn send<'s, 'f, 'a>(&'s mut self, frames: &'f mut Vec<Bytes>) -> Pending<'a, ()>
    where
        's: 'a,
        'f: 'a,
    {
        if !std::mem::replace(&mut self.has_asked, true) {
            // An outer transport may also have asked for the cluster name. Remove its request, so that we
            // send exactly one.
            frames.retain(|frame| !matches!(Frame::decode_first(frame), Ok(Frame::Nameplate(_))));
            frames.insert(0, Frame::Nameplate(Nameplate::default()).encode(GroupId::DEFAULT));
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
