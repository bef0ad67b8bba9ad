//! A transport wrapper that connects only to servers whose cluster has the expected name.
//!
//! Before the handshake, the wrapper requests the server's *nameplate*, a frame that contains the cluster
//! name.

use std::sync::Arc;

use atomix_protocol::codec::Frame;
use atomix_protocol::nameplate::Nameplate;
use atomix_protocol::text::brief;
use atomix_protocol::{GroupId, too_old};
use atomix_transport::{Connection, Transport, TransportError};

use crate::connector::Connector;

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
        let request = Frame::Nameplate(Nameplate::default()).encode(GroupId::DEFAULT);
        connection.sender.send(&mut vec![request]).await?;
        let mut answer = Vec::new();
        let received = connection.receiver.receive(&mut answer).await;
        let reason = match (received, answer.first().map(Frame::decode_first)) {
            (_, Some(Ok(Frame::Nameplate(plate)))) => match plate.name {
                Some(theirs) if theirs == *name => return Ok(connection),
                Some(theirs) => {
                    format!("its cluster is named `{theirs}`, not `{name}`: correct the address or the name")
                }
                None if *accepts_unnamed => return Ok(connection),
                None => format!(
                    "the server's cluster has no name; correct the address, or first set the servers' \
                     cluster name to `{name}`"
                ),
            },
            (Err(error), _) => return Err(error),
            (_, Some(Ok(Frame::Refusal(refusal)))) => brief(refusal.detail),
            (_, Some(_)) => "the server didn't report its cluster name".into(),
            (_, None) => too_old::silent_server(),
        };
        Err(TransportError::Unreachable { address: address.into(), reason })
    }
}
