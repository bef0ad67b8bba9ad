//! Connections to members that a program reaches only through another server.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use atomix_protocol::relay::Destination;
use atomix_protocol::{Address, limits};
use atomix_transport::{Connection, Listener, Transport, TransportError};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::dialogue::Dialogue;
use crate::server_list::read_addresses;

/// Time that a direct attempt has before the servers are asked for a relay.
const HEAD_START: Duration = Duration::from_millis(250);
/// Time that one server has before the next one is asked too.
const STAGGER: Duration = Duration::from_millis(100);
/// Time limit for the handshake of such a server.
const HANDSHAKE: Duration = Duration::from_millis(1_500);

/// Returns a transport that reaches each member of a cluster, also from behind a mapped port, a tunnel or a
/// load balancer. It is for requests to single servers, such as [`status`](crate::status()). Sessions and
/// [`manage`](crate::manage()) find a relay by themselves.
///
/// If a member's address fails, or is silent for 250 ms, one of `servers` relays the connection. The member
/// sees the certificate and the token of `transport`, so add the token first.
///
/// ```
/// use std::sync::Arc;
///
/// let network = Arc::new(atomix_transport::MemoryNetwork::new());
/// let transport = atomix_client::with_relays(network, &["tunnel:8701".into()]);
/// ```
pub fn with_relays(transport: Arc<dyn Transport>, servers: &[Address]) -> Arc<dyn Transport> {
    // The caller meets an address that can't be read when it uses that address itself.
    let servers = read_addresses(&*transport, servers).unwrap_or_default();
    Arc::new(WithRelays { inner: transport, servers, relayed: Mutex::default() })
}

struct WithRelays {
    inner: Arc<dyn Transport>,
    servers: Vec<Address>,
    /// Addresses whose last connection was relayed. Their direct attempts get no head start.
    relayed: Mutex<BTreeSet<String>>,
}

impl WithRelays {
    /// Returns the first connection that one of the servers relays.
    async fn through_any(&self, member: &str) -> Option<Connection> {
        let mut attempts = JoinSet::new();
        for server in self.servers.iter().filter(|server| server.as_str() != member).take(limits::MEMBERS) {
            attempts.spawn(through(self.inner.clone(), server.clone(), member.into()));
            if let Ok(Some(Ok(Some(connection)))) = timeout(STAGGER, attempts.join_next()).await {
                return Some(connection);
            }
        }
        loop {
            if let Ok(Some(connection)) = attempts.join_next().await? {
                return Some(connection);
            }
        }
    }
}

async fn through(transport: Arc<dyn Transport>, server: Address, member: Address) -> Option<Connection> {
    let (mut dialogue, _) = timeout(HANDSHAKE, Dialogue::greet(&*transport, &server)).await.ok()?.ok()?;
    if !dialogue.offers_relay() {
        return None;
    }
    timeout(limits::HANDSHAKE_TIMEOUT, dialogue.relay(Destination::Member(member))).await.ok()?.ok()?;
    Some(dialogue.into_connection())
}

#[async_trait]
impl Transport for WithRelays {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let head_start = if self.relayed.lock().contains(address) { Duration::ZERO } else { HEAD_START };
        let mut direct = pin!(self.inner.connect(address));
        let mut relayed = pin!(async {
            let connection = self.through_any(address).await?;
            self.relayed.lock().insert(address.into());
            Some(connection)
        });
        let connected = match timeout(head_start, &mut direct).await {
            Ok(connected) => connected,
            Err(_) => tokio::select! {
                biased;
                connected = &mut direct => connected,
                connection = &mut relayed => match connection {
                    Some(connection) => return Ok(connection),
                    None => return direct.await,
                },
            },
        };
        match connected {
            Ok(connection) => {
                self.relayed.lock().remove(address);
                Ok(connection)
            }
            Err(error) => relayed.await.ok_or(error),
        }
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        self.inner.listen(address).await
    }

    async fn is_shared(&self, address: &str) -> bool {
        self.inner.is_shared(address).await
    }

    fn addresses(&self, written: &[String]) -> Result<Vec<String>, TransportError> {
        self.inner.addresses(written)
    }

    fn frame_bytes(&self) -> usize {
        self.inner.frame_bytes()
    }

    fn between_clients(&self) -> Option<Arc<dyn Transport>> {
        Some(self.inner.between_clients().unwrap_or_else(|| self.inner.clone()))
    }
}
