//! The message bus and custom listeners.

use atomix::BusError;
use atomix_sim::{Process, Result};
use atomix_transport::{AcceptBacklog, BacklogEntry, Connection, Listener, MemoryNetwork, Transport, TransportError};

use crate::SECOND;

pub async fn advertised_bus(process: Process) -> Result {
    let atomix = process.client().connect(process.seeds()).await?;
    let bus = atomix.bus("/radio").await?;
    assert!(matches!(bus.open_advertising("harbor:9000", "").await, Err(BusError::CannotListen(_))));
    // Port zero stands for the port on which the bus listens.
    assert_eq!(bus.open_advertising("harbor:9000", "outside:0").await?, "outside:9000");
    Ok(())
}

/// A listener whose handshakes take a second.
struct Slow(Box<dyn Listener>);

#[async_trait::async_trait]
impl Listener for Slow {
    async fn accept(&mut self) -> std::result::Result<Connection, TransportError> {
        let connection = self.0.accept().await?;
        let backlog: AcceptBacklog = AcceptBacklog::current();
        let waiting: BacklogEntry = backlog.enter();
        tokio::time::sleep(SECOND).await;
        drop(waiting);
        backlog.clone().refuse(SECOND);
        Ok(connection)
    }

    fn address(&self) -> String {
        self.0.address()
    }
}

/// The listener also works outside a server, where nobody reads its backlog.
pub async fn slow_handshakes(_: Process) -> Result {
    let network = MemoryNetwork::new();
    let mut listener = Slow(network.listen("pier").await?);
    let _dialer = network.connect(&listener.address()).await?;
    listener.accept().await?;
    drop(AcceptBacklog::default().enter());
    Ok(())
}
