//! The handle of a bus, and its producers.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use atomix_host::{Host, System};
use atomix_resource::encoding::decode_value;
use atomix_resource::{Handle, ResourceError, Session, Sharing, View};
use atomix_transport::{LinkLimits, Links, Transport};
use imbl::OrdMap;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::consumer::{Consumer, Consumers};
use super::core::Core;
use super::driver::{Driver, Order};
use super::error::BusError;
use super::message::encode;
use super::opened::Opened;
use super::state::Bus;

/// Default time limit of a request.
const PATIENCE: Duration = Duration::from_secs(10);
/// A client that leaves more bytes unread is disconnected.
const QUEUED_BYTES: usize = 256 << 20;

/// A message bus. See [the module](crate::bus) for what it promises.
///
/// Clones are cheap and share the bus. It closes when all clones, producers and consumers are dropped.
#[derive(Clone)]
pub struct DistributedMessageBus(Arc<Shared>);

struct Shared {
    handle: Handle<Bus>,
    transport: Arc<dyn Transport>,
    host: Arc<dyn Host>,
    opened: Mutex<Option<Arc<Opened>>>,
    opening: tokio::sync::Mutex<()>,
}

impl DistributedMessageBus {
    /// Finds the bus at a path, and creates it if there is none. Its clients connect to each other over `transport`.
    ///
    /// # Errors
    /// [`ResourceError::WrongKind`] if the path holds something else; *not done* or *unknown*, after which the program can try again.
    pub fn find(
        session: &Arc<dyn Session>,
        path: &str,
        transport: Arc<dyn Transport>,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        Self::find_on(Arc::new(System), session, path, transport)
    }

    /// As [`DistributedMessageBus::find`], with the random numbers of another host than the operating system.
    ///
    /// # Errors
    /// As [`DistributedMessageBus::find`].
    pub fn find_on(
        host: Arc<dyn Host>,
        session: &Arc<dyn Session>,
        path: &str,
        transport: Arc<dyn Transport>,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        let handle = Handle::open(session, path, &(), Sharing::Own);
        async move {
            let (opened, opening) = (Mutex::default(), tokio::sync::Mutex::default());
            let transport = transport.between_clients().unwrap_or(transport);
            Ok(DistributedMessageBus(Arc::new(Shared {
                handle: handle.await?,
                transport,
                host,
                opened,
                opening,
            })))
        }
    }

    /// The path of the bus.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.handle.path()
    }

    /// Listens at an address at which the other clients reach this one. Completes when all of them know. Returns the address; a port of
    /// zero is replaced by the one that was given.
    ///
    /// Must be called within a tokio runtime, which then moves the messages.
    ///
    /// # Errors
    /// [`BusError::CannotListen`]; [`BusError::IsOpen`]; [`BusError::Resource`] if the cluster has not registered this client.
    pub async fn open(&self, address: &str) -> Result<String, BusError> {
        let _one_at_a_time = self.0.opening.lock().await;
        if let Some(opened) = &*self.0.opened.lock()
            && !opened.orders.is_closed()
        {
            return Err(BusError::IsOpen(opened.address.clone()));
        }
        if address.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified()) {
            let reason =
                format!("other clients can't reach this one at {address}: name an address of this machine");
            return Err(BusError::CannotListen(reason));
        }
        let Shared { handle, transport, host, opened, .. } = &*self.0;
        let identity = host.random().map_err(|error| {
            BusError::CannotListen(format!("the operating system provides no random numbers: {error}"))
        })?;
        let listener = transport.listen(address).await;
        let listener = listener.map_err(|error| BusError::CannotListen(error.to_string()))?;
        let view = View::new(handle.clone()).await?;
        let (orders, received) = mpsc::unbounded_channel();
        let consumers = Arc::<Consumers>::default();
        let place = Arc::new(Opened {
            handle: handle.clone(),
            address: listener.address(),
            identity,
            consumers: consumers.clone(),
            orders,
            showing: Mutex::default(),
        });
        // Until here, giving up frees the address at once. Clients that connect wait for the listener.
        place.renew_always();
        place.show().await?;
        let limits = LinkLimits { queued_bytes: QUEUED_BYTES, ..LinkLimits::default() };
        let mut links = Links::new(transport.clone(), limits);
        links.serve(listener);
        let driver = Driver {
            links,
            core: Core::new(identity),
            view,
            consumers,
            orders: place.orders.downgrade(),
            begin: Instant::now(),
            places: OrdMap::new(),
            answers: BTreeMap::new(),
        };
        tokio::spawn(driver.run(received));
        let address = place.address.clone();
        *opened.lock() = Some(place);
        Ok(address)
    }

    /// Serves a name. When the future completes, all clients know. Several consumers of a name take turns.
    ///
    /// # Errors
    /// [`BusError::NotOpen`]; [`BusError::Resource`] if the cluster has not registered the name.
    pub fn consumer<Q, A>(
        &self,
        name: &str,
    ) -> impl Future<Output = Result<Consumer<Q, A>, BusError>> + Send + use<Q, A>
    where
        Q: DeserializeOwned,
        A: Serialize,
    {
        let consumer = self.opened().map(|opened| Consumer::new(opened, name));
        let shown = self.opened().map(|opened| opened.show());
        async move {
            shown?.await?;
            consumer
        }
    }

    /// Sends requests to the consumers of a name.
    #[must_use]
    pub fn producer(&self, name: &str) -> Producer {
        Producer { bus: self.clone(), name: name.into(), patience: PATIENCE }
    }

    fn opened(&self) -> Result<Arc<Opened>, BusError> {
        let opened = self.0.opened.lock().clone();
        opened.filter(|opened| !opened.orders.is_closed()).ok_or(BusError::NotOpen)
    }
}

/// Sends requests to the consumers of a name.
#[derive(Clone, Debug)]
pub struct Producer {
    bus: DistributedMessageBus,
    name: Arc<str>,
    patience: Duration,
}

/// The channel on which the driver returns the answer to a message.
type Answer = oneshot::Receiver<Result<atomix_resource::Bytes, BusError>>;

impl Producer {
    /// Sets how long a request may take. The default is 10 seconds.
    #[must_use]
    pub fn within(mut self, limit: Duration) -> Self {
        self.patience = limit;
        self
    }

    /// Sends a message to one consumer, and waits for its answer. The message is on its way when this returns. Dropping the future does
    /// not take it back.
    ///
    /// # Errors
    /// See [`BusError`]. [`BusError::is_not_done`] returns whether the request was certainly not handled.
    pub fn send<Q, A>(&self, message: &Q) -> impl Future<Output = Result<A, BusError>> + Send + use<Q, A>
    where
        Q: Serialize + ?Sized,
        A: DeserializeOwned,
    {
        let answer = self.ask(message);
        async move {
            let answer = answer?.await.unwrap_or(Err(BusError::Disconnected))?;
            decode_value(&answer).map_err(BusError::UnreadableAnswer)
        }
    }

    fn ask(&self, message: &(impl Serialize + ?Sized)) -> Result<Answer, BusError> {
        let message = encode(message)?;
        let (sender, answer) = oneshot::channel();
        let order = Order::Ask(self.name.clone(), message, self.patience, sender);
        self.bus.opened()?.orders.send(order).map_err(|_| BusError::NotOpen)?;
        Ok(answer)
    }
}

impl fmt::Debug for DistributedMessageBus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DistributedMessageBus")
            .field("path", &self.path())
            .field("opened", &*self.0.opened.lock())
            .finish_non_exhaustive()
    }
}
