//! A transport wrapper that connects only to servers whose cluster has the expected name.
//!
//! Before the handshake, the wrapper requests the server's *nameplate*, a frame that contains the cluster
//! name. Servers older than 0.1.4 don't support this request and close the connection.

use std::sync::Arc;

use async_trait::async_trait;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::NAMES;
use atomix_protocol::nameplate::Nameplate;
use atomix_protocol::text::brief;
use atomix_transport::{Connection, FrameReceiver, Transport, TransportError};
use bytes::Bytes;

use crate::connector::Connector;

/// The error message for a server that was mistaken for an older version. The client didn't ask the server
/// for its cluster name, but the handshake then showed that the server could have reported it.
pub(crate) const NAME_NOT_REPORTED: &str = "the server didn't report its cluster name";

/// The cluster name that a client requires of the servers that it connects to.
#[derive(Clone, Debug)]
pub struct ExpectedName {
    /// The name, as returned by [`parse_name`](atomix_protocol::nameplate::parse_name).
    pub name: String,
    /// Whether to accept servers whose cluster has no name. A replica's clients can do so because they also
    /// check the cluster ID.
    pub accepts_unnamed: bool,
}

impl ExpectedName {
    /// Wraps a transport so that it checks the cluster name on each new connection, at the cost of one extra
    /// round trip.
    #[must_use]
    pub fn guard(&self, inner: Arc<dyn Transport>) -> Arc<dyn Transport> {
        WithName { inner, expected: self.clone() }.into_transport()
    }
}

struct WithName {
    inner: Arc<dyn Transport>,
    expected: ExpectedName,
}

impl Connector for WithName {
    fn inner(&self) -> &Arc<dyn Transport> {
        &self.inner
    }

    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let ExpectedName { name, accepts_unnamed } = &self.expected;
        let mut connection = self.inner.connect(address).await?;
        connection.sender.send(&mut vec![Nameplate::default().encode()]).await?;
        let mut answer = Vec::new();
        let received = connection.receiver.receive(&mut answer).await;
        let reason = match answer.first().and_then(Nameplate::decode).map(|plate| plate.name) {
            Some(Some(theirs)) if theirs == *name => return Ok(connection),
            Some(Some(theirs)) => {
                format!("its cluster is named `{theirs}`, not `{name}`: correct the address or the name")
            }
            Some(None) if *accepts_unnamed => return Ok(connection),
            Some(None) => {
                format!(
                    "the server's cluster has no name; correct the address, or first set the servers' \
                     cluster name to `{name}`"
                )
            }
            None if *accepts_unnamed => return connect_to_earlier_release(&*self.inner, address).await,
            None => match (received?, answer.first().map(Frame::decode)) {
                (_, Some(Ok(Frame::Refusal(refusal)))) => brief(refusal.detail),
                _ => "the server didn't report its cluster name; checking the name requires Atomix 0.1.4 \
                     or later on the server"
                    .into(),
            },
        };
        Err(TransportError::Unreachable { address: address.into(), reason })
    }
}

/// Connects without asking for the cluster name, because the server appears to be older than 0.1.4.
pub(crate) async fn connect_to_earlier_release(
    transport: &dyn Transport,
    address: &str,
) -> Result<Connection, TransportError> {
    let connection = transport.connect(address).await?;
    let receiver = Box::new(EarlierRelease { inner: connection.receiver, is_checked: false });
    Ok(Connection { receiver, ..connection })
}

/// A receiver that fails unless the server's handshake confirms that the server is older than 0.1.4.
///
/// Such a server doesn't respond to the nameplate request, but a broken connection looks the same. Without
/// this check, a broken connection could let a newer server bypass the name check.
struct EarlierRelease {
    inner: Box<dyn FrameReceiver>,
    is_checked: bool,
}

#[async_trait]
impl FrameReceiver for EarlierRelease {
    async fn receive(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError> {
        let before = frames.len();
        let goes_on = self.inner.receive(frames).await?;
        if !self.is_checked
            && let Some(Ok(Frame::Hello(hello))) = frames.get(before).map(Frame::decode)
        {
            if hello.feature_level >= NAMES {
                frames.truncate(before);
                return Err(TransportError::Lost(NAME_NOT_REPORTED.into()));
            }
            self.is_checked = true;
        }
        Ok(goes_on)
    }
}
