//! The client side of a bus, including its handle and the code that carries requests between clients.
//!
//! `core` routes requests and `inbox` queues them for this client's consumers. Neither performs any I/O,
//! which is left to the task in `driver`.
//!
//! In these modules, a *place* is a client's registration with the bus, a *caller* is a client that sends
//! requests, and a *link* is a connection between two clients.

pub(super) mod consumer;
pub(super) mod core;
mod driver;
pub(super) mod frame;
mod inbox;
mod inner;
pub(super) mod limits;
mod message;
pub(super) mod producer;
#[cfg(test)]
mod second_occurrence;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use atomix_host::{Host, System};
use atomix_resource::text::brief;
use atomix_resource::{Handle, ResourceError, Session, Sharing, View};
use atomix_transport::{LinkLimits, Links, Transport};
use imbl::OrdMap;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::consumer::{Consumer, Consumers};
use self::core::Core;
use self::driver::Driver;
use self::inner::BusInner;
use self::limits::LINK_BYTES;
use self::producer::Producer;
use super::error::BusError;
use super::state::Bus;

/// A handle to a message bus, which lets clients send requests and responses directly to each other.
///
/// Call `atomix.bus(path)` to get a handle, and then call [`open`](Self::open) before you send or serve
/// requests. See the [module documentation](crate::bus) for guarantees and limits.
///
/// Cloning a handle is cheap. All of a client's handles to the same bus share it, so once you have opened the
/// bus through one handle, you can use it through all of them. The bus closes when you have dropped all of
/// those handles, along with their producers and consumers.
#[derive(Clone)]
pub struct DistributedMessageBus(Arc<Shared>);

struct Shared {
    handle: Handle<Bus>,
    transport: Arc<dyn Transport>,
    host: Arc<dyn Host>,
    attachment: Mutex<Option<Attachment>>,
    siblings: Arc<Siblings>,
}

/// A handle's reference to an open bus.
#[derive(Clone, Debug)]
struct Attachment {
    inner: Arc<BusInner>,
    /// Whether the application called `open` on this handle. If not, the bus was opened through another
    /// handle for the same path.
    is_own: bool,
}

/// All of one client's handles for the same path.
#[derive(Default)]
struct Siblings {
    handles: Mutex<Vec<Weak<Shared>>>,
    opening: tokio::sync::Mutex<()>,
}

impl Shared {
    fn attachment(&self) -> Option<Attachment> {
        self.attachment.lock().clone().filter(|attachment| attachment.inner.is_open())
    }

    fn attach(&self, inner: Arc<BusInner>, is_own: bool) {
        let last = self.attachment.lock().replace(Attachment { inner, is_own });
        // Drop the old attachment outside the lock, because dropping the last one closes the bus, which uses
        // the session.
        drop(last);
    }
}

impl Siblings {
    /// Registers the handle `new`, if any. If one of the handles has an open bus, shares that bus with the
    /// handles that have none.
    fn share(&self, new: Option<&Arc<Shared>>) {
        let mut handles = self.handles.lock();
        handles.retain(|handle| handle.strong_count() > 0);
        if let Some(new) = new {
            handles.push(Arc::downgrade(new));
        }
        let live: Vec<Arc<Shared>> = handles.iter().filter_map(Weak::upgrade).collect();
        let Some(Attachment { inner, .. }) = live.iter().find_map(|shared| shared.attachment()) else {
            return;
        };
        // Compare resource IDs, because a handle to a deleted bus must never attach to a newer bus at the
        // same path.
        let resource = inner.handle.resource();
        for shared in
            live.iter().filter(|shared| shared.attachment().is_none() && shared.handle.resource() == resource)
        {
            shared.attach(inner.clone(), false);
        }
    }
}

/// # Sending and serving requests
impl DistributedMessageBus {
    /// Starts listening on `address` and registers it with the cluster, so that this client can send and
    /// serve requests.
    ///
    /// `address` must be one that the other clients can reach. If its port is zero, the operating system
    /// picks a free port. The call completes once all live clients of the bus know the address, and returns
    /// the actual address. An unresponsive client delays the call by up to its session timeout.
    ///
    /// If another of this client's handles already opened the bus on the same address, this method returns
    /// immediately. If that handle used a different address, this handle gets its own listener.
    ///
    /// You must call this method from within a tokio runtime, because it spawns the task that transfers
    /// messages.
    ///
    /// # Errors
    /// - Fails with [`BusError::CannotListen`] if the address can't be used, for example because another
    ///   process is listening on it. A wildcard address such as `0.0.0.0` requires
    ///   [`open_advertising`](Self::open_advertising).
    /// - Fails with [`BusError::IsOpen`] if the bus was already opened through this handle or one of its
    ///   clones.
    /// - Fails with [`BusError::Resource`] if registering the address with the cluster fails.
    pub async fn open(&self, address: &str) -> Result<String, BusError> {
        self.listen(address, None).await
    }

    /// Starts listening on `listen`, but tells the other clients to connect to `advertise`. Returns the
    /// advertised address.
    ///
    /// Use this method instead of [`open`](Self::open) when other clients can't reach the address that this
    /// client binds to, as in a container or behind NAT. If the port in `advertise` is zero, it is replaced
    /// by the port that the bus listens on.
    ///
    /// ```
    /// # async fn example(bus: atomix_messaging::DistributedMessageBus) -> Result<(), atomix_messaging::BusError> {
    /// bus.open_advertising("0.0.0.0:9000", "10.0.0.7:9000").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMessageBus::open`]. This method checks that `advertise` is
    /// a well-formed address, but not that it actually leads to this client.
    pub async fn open_advertising(&self, listen: &str, advertise: &str) -> Result<String, BusError> {
        match self.0.transport.addresses(&[advertise.into()]).as_deref() {
            Ok([advertise]) if !advertise.is_empty() => self.listen(listen, Some(advertise)).await,
            Ok(_) => {
                Err(BusError::CannotListen(format!("`{}` must be exactly one address", brief(advertise))))
            }
            Err(error) => Err(BusError::CannotListen(error.to_string())),
        }
    }

    async fn listen(&self, listen: &str, advertise: Option<&str>) -> Result<String, BusError> {
        let address = advertise.unwrap_or(listen);
        let _one_at_a_time = self.0.siblings.opening.lock().await;
        match self.0.attachment() {
            Some(Attachment { inner, is_own: true }) => return Err(BusError::IsOpen(inner.address.clone())),
            Some(Attachment { inner, .. }) if inner.address == address => {
                self.0.attach(inner, true);
                return Ok(address.into());
            }
            _ => {}
        }
        if address.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified()) {
            let reason = format!(
                "other clients can't reach this one at {address}; listen on a specific address of this \
                 machine, or advertise one with `open_advertising`"
            );
            return Err(BusError::CannotListen(reason));
        }
        let Shared { handle, transport, host, .. } = &*self.0;
        let identity = host.random().map_err(|error| {
            BusError::CannotListen(format!("couldn't get random numbers from the operating system: {error}"))
        })?;
        let listener = transport.listen(listen).await;
        let listener = listener.map_err(|error| BusError::CannotListen(error.to_string()))?;
        let view = View::new(handle.clone()).await?;
        let (instructions, received) = mpsc::unbounded_channel();
        let consumers = Consumers::new(instructions.downgrade());
        let attachment = Arc::new(BusInner {
            handle: handle.clone(),
            view: view.clone(),
            address: advertised(advertise, listener.address()),
            identity,
            consumers: consumers.clone(),
            instructions,
            unfinished: Arc::default(),
            showing: Mutex::default(),
        });
        // Register with the cluster before handing the listener to the driver, so that a failed or canceled
        // call frees the address immediately. Clients that connect in the meantime wait until we start
        // accepting.
        attachment.renew_in_each_session();
        attachment.show().await?;
        let limits = LinkLimits { queued_bytes: LINK_BYTES, ..LinkLimits::default() };
        let mut links = Links::new(transport.clone(), limits);
        links.serve(listener);
        let driver = Driver {
            links,
            core: Core::new(identity),
            consumers,
            begin: Instant::now(),
            places: OrdMap::new(),
            answers: BTreeMap::new(),
            one_way: BTreeSet::new(),
            lost: 0,
            lost_at_close: JoinSet::new(),
            pickup_deadline: None,
            is_denied: false,
        };
        tokio::spawn(driver.run(handle.session().clone(), view, received));
        let address = attachment.address.clone();
        self.0.attach(attachment, true);
        self.0.siblings.share(None);
        Ok(address)
    }

    /// Registers a consumer that receives the requests sent to `name`.
    ///
    /// When the call completes, all live clients of the bus know about the consumer. An unresponsive client
    /// delays the call by up to its session timeout. If several consumers have the same name, the requests are
    /// divided among them.
    ///
    /// # Errors
    /// - Fails with [`BusError::NotOpen`] if you haven't [opened](DistributedMessageBus::open) the bus.
    /// - Fails with [`BusError::Resource`] if registering the name with the cluster fails.
    pub fn consumer<Q, A>(
        &self,
        name: &str,
    ) -> impl Future<Output = Result<Consumer<Q, A>, BusError>> + Send + use<Q, A>
    where
        Q: DeserializeOwned,
        A: Serialize,
    {
        let registering = self.inner().map(|inner| (Consumer::new(inner.clone(), name), inner.show()));
        async move {
            let (consumer, shown) = registering?;
            shown.await?;
            Ok(consumer)
        }
    }

    /// Returns a producer that sends requests to the consumers registered under `name`.
    #[must_use]
    pub fn producer(&self, name: &str) -> Producer {
        Producer::new(self.clone(), name)
    }
}

/// # Looking up a bus and getting its path
impl DistributedMessageBus {
    /// Returns the path of the bus.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.handle.path()
    }

    /// Returns a handle to the bus at `path`, creating the bus if it doesn't exist. The handle uses
    /// `transport` to connect to other clients.
    ///
    /// Most applications should call `atomix.bus(path)` instead. This function is for code that has only a
    /// [`Session`], such as a test that runs without a cluster.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn find(
        session: &Arc<dyn Session>,
        path: &str,
        transport: Arc<dyn Transport>,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        Self::find_on(Arc::new(System), session, path, transport)
    }

    /// Returns a handle to the bus at `path`, creating the bus if it doesn't exist. The handle gets its
    /// random numbers from `host`.
    ///
    /// Use this function instead of [`find`](Self::find) in a simulation, where all randomness must come from
    /// the simulated host.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMessageBus::find`].
    pub fn find_on(
        host: Arc<dyn Host>,
        session: &Arc<dyn Session>,
        path: &str,
        transport: Arc<dyn Transport>,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        let handle = Handle::open(session, path, &(), Sharing::Own);
        async move {
            let handle = handle.await?;
            let transport = transport.between_clients().unwrap_or(transport);
            let siblings: Arc<Siblings> = match handle.session().locals() {
                Some(locals) => locals.get_or_create(&handle.path().into(), |_| true, Arc::default),
                None => Arc::default(),
            };
            let shared = Arc::new(Shared { handle, transport, host, attachment: Mutex::default(), siblings });
            shared.siblings.share(Some(&shared));
            Ok(DistributedMessageBus(shared))
        }
    }
}

impl DistributedMessageBus {
    fn inner(&self) -> Result<Arc<BusInner>, BusError> {
        self.0.attachment().map(|attachment| attachment.inner).ok_or(BusError::NotOpen)
    }
}

/// Returns the address that other clients should connect to, which is `advertise` if it is set and `bound`
/// otherwise. If `advertise` has port 0, the port of `bound` is used instead.
fn advertised(advertise: Option<&str>, bound: String) -> String {
    let Some(advertise) = advertise else { return bound };
    match (advertise.strip_suffix(":0"), bound.rsplit_once(':')) {
        (Some(host), Some((_, port))) => format!("{host}:{port}"),
        _ => advertise.into(),
    }
}

impl fmt::Debug for DistributedMessageBus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DistributedMessageBus")
            .field("path", &self.path())
            .field("opened", &self.0.attachment().map(|attachment| attachment.inner.address.clone()))
            .finish_non_exhaustive()
    }
}
