//! A client of a cluster, and the way to its resources.

mod builder;
mod revoking;

use std::fmt;
use std::sync::Arc;

use atomix_client::{Client, ClientOptions};
use atomix_protocol::Address;
use atomix_protocol::missing_right::MissingRight;
use atomix_resource::management::{
    Deleted, Listed, ResourceSize, Resumed, delete, exists, list, resume, sizes,
};
use atomix_resource::{Resource, ResourceError, ResourceHandle, Sharing, open};
use atomix_session::{ClientState, Session, SessionEnd};
use atomix_transport::Transport;
use tokio::sync::{OnceCell, watch};
use tokio::time::{Instant, timeout};

pub use self::builder::AtomixBuilder;
#[cfg(unix)]
pub(crate) use self::builder::check_command_bytes;
use crate::guests::GuestRoutes;
use crate::{Credentials, DistributedPermissions, Error, IntoAddresses, join};

/// A client of a cluster: it opens resources, and keeps their session alive.
///
/// Get one from [`Atomix::connect`], from [`Atomix::builder`], or from a [`Replica`](crate::Replica) or
/// [`Cluster`](crate::Cluster) in this process. A process usually needs only one. Clones are cheap, and share
/// the session.
///
/// | to | call |
/// |---|---|
/// | open a resource of Atomix | [`map`](Atomix::map), [`lock`](Atomix::lock), [`task_queue`](Atomix::task_queue), and [the others](crate#resources) |
/// | open a resource of any kind, also your own | [`get`](Atomix::get), [`create`](Atomix::create), [`open`](Atomix::open) |
/// | find or delete resources | [`exists`](Atomix::exists), [`keys`](Atomix::keys), [`delete`](Atomix::delete) |
/// | follow the [session](crate#sessions) | [`states`](Atomix::states), [`session_end`](Atomix::session_end) |
/// | see other clients, holders and waiters | [`sessions`](Atomix::sessions), [`participants`](Atomix::participants) |
/// | take a lock away, or end a session | [`revoke`](Atomix::revoke), [`end_session`](Atomix::end_session) |
/// | operate the cluster | [`doctor`](Atomix::doctor), [`permissions`](Atomix::permissions), [`back_up`](Atomix::back_up) |
///
/// The session closes when the last clone and the last handle are dropped. Call [`Atomix::close`] before the
/// program exits. Otherwise other clients may wait for its locks until the session timeout.
#[derive(Clone)]
pub struct Atomix {
    inner: Arc<Inner>,
}

struct Inner {
    options: ClientOptions,
    transport: Arc<dyn Transport>,
    routes: GuestRoutes,
    client: OnceCell<Client>,
    states: watch::Sender<ClientState>,
}

impl Atomix {
    /// Connects with default settings, over TCP. Returns once the session is open. `servers` is one address,
    /// or a list.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), atomix::Error> {
    /// use atomix::{Atomix, DistributedMap};
    ///
    /// let atomix = Atomix::connect(["127.0.0.1:8701", "127.0.0.1:8702", "127.0.0.1:8703"]).await?;
    /// let users: DistributedMap<String, u32> = atomix.map("/users").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the client reaches no server with a leader in time, an address is malformed, or the listed servers
    /// belong to different clusters.
    pub async fn connect<A>(servers: impl IntoAddresses<A>) -> Result<Self, Error> {
        Self::builder().connect(servers).await
    }

    /// Returns a builder for a client with other settings.
    pub fn builder() -> AtomixBuilder {
        AtomixBuilder { options: ClientOptions::new::<Address>([]), credentials: Credentials::new() }
    }

    /// Returns a client that connects when it is first used.
    pub(crate) fn lazy(options: ClientOptions, transport: Arc<dyn Transport>, routes: GuestRoutes) -> Self {
        #[cfg(feature = "collections")]
        crate::families::register_errors();
        let states = watch::Sender::new(ClientState::Suspended);
        Atomix { inner: Arc::new(Inner { options, transport, routes, client: OnceCell::new(), states }) }
    }

    #[cfg(feature = "messaging")]
    pub(crate) fn transport(&self) -> Arc<dyn Transport> {
        self.inner.transport.clone()
    }

    #[cfg(feature = "messaging")]
    pub(crate) fn host(&self) -> Arc<dyn crate::Host> {
        self.inner.options.host.clone()
    }

    /// Returns the options and the transport, for requests beside the session.
    pub(crate) fn reach(&self) -> (&ClientOptions, Arc<dyn Transport>) {
        (&self.inner.options, self.inner.transport.clone())
    }

    pub(crate) fn routes(&self) -> &GuestRoutes {
        &self.inner.routes
    }

    pub(crate) async fn client(&self) -> Result<&Client, Error> {
        let Inner { options, transport, client, states, .. } = &*self.inner;
        let connect = || {
            let mut options = options.clone();
            let runtime = join::client_runtime();
            options.flush_on_drop = runtime.is_some();
            let mut connecting =
                Box::pin(Client::connect_reporting(options, transport.clone(), states.clone()));
            std::future::poll_fn(move |cx| {
                // A client spawns its tasks on the runtime in which it connects.
                let _entered = runtime.map(tokio::runtime::Handle::enter);
                connecting.as_mut().poll(cx)
            })
        };
        Ok(client.get_or_try_init(connect).await?)
    }

    /// Returns the session, and connects first if necessary. If the client recovers, the returned object
    /// stands for all its sessions, one after the other. The call then waits until one is open.
    ///
    /// # Errors
    /// If no session opens in time.
    pub async fn session(&self) -> Result<Arc<dyn Session>, Error> {
        let session = self.client().await?.session();
        let ClientOptions { servers, connect_timeout, .. } = &self.inner.options;
        let unreachable =
            |reason| Error::Unreachable { tried: servers.iter().map(ToString::to_string).collect(), reason };
        let Some(client) = session.client() else { return Ok(session) };
        let is_open = || !client.state().is_final();
        // A client whose calls do not wait for a recovery gives its guards the whole time.
        let is_decided = || is_open() || client.lets_calls_wait() && client.is_overdue();
        match timeout(*connect_timeout, client.recovered(is_decided)).await {
            Ok(true) if !client.is_overdue() => Ok(session),
            Ok(false) => Err(match self.session_end() {
                Some(end @ SessionEnd::ClusterReplaced) => unreachable(end.to_string()),
                _ => Error::SessionEnded,
            }),
            _ => Err(unreachable(match client.guard_names() {
                Some(guards) => format!(
                    "the session has ended; the next one opens after the program has dropped {guards}"
                ),
                None => "the session has ended, and no other could be opened".into(),
            })),
        }
    }

    /// Returns the state of the client, and each change of it. The client is suspended until it has
    /// connected.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<ClientState> {
        self.inner.states.subscribe()
    }

    /// Opens the resource at `path`. If there is none, creates it with the default configuration. All calls
    /// of one session share one instance.
    ///
    /// # Errors
    /// If the path is malformed or has a resource of another kind, or the cluster can't be reached.
    pub async fn get<R: ResourceHandle>(&self, path: &str) -> Result<R, Error>
    where
        <R::State as Resource>::Configuration: Default,
    {
        self.open(path, &Default::default(), Sharing::Shared).await
    }

    /// As [`Atomix::get`], but with a new instance. For example, it competes for a lock with the other
    /// instances of this session.
    ///
    /// # Errors
    /// As [`Atomix::get`].
    pub async fn create<R: ResourceHandle>(&self, path: &str) -> Result<R, Error>
    where
        <R::State as Resource>::Configuration: Default,
    {
        self.open(path, &Default::default(), Sharing::Own).await
    }

    /// As [`Atomix::get`] or [`Atomix::create`], with a configuration. An existing resource keeps its own.
    ///
    /// # Errors
    /// As [`Atomix::get`], and if the resource refuses the configuration.
    pub async fn open<R: ResourceHandle>(
        &self,
        path: &str,
        configuration: &<R::State as Resource>::Configuration,
        sharing: Sharing,
    ) -> Result<R, Error> {
        self.open_with(|session| open(session, path, configuration, sharing)).await
    }

    /// Opens a resource with `open`. If the session ends meanwhile, retries in the next one.
    pub(crate) async fn open_with<R, F: Future<Output = Result<R, ResourceError>>>(
        &self,
        open: impl Fn(&Arc<dyn Session>) -> F,
    ) -> Result<R, Error> {
        let begun = Instant::now();
        loop {
            let session = self.session().await?;
            let present = session.client().map(|client| client.current());
            // Without the box, the caller's future would keep the room of the opening for its whole life.
            let opened = Box::pin(open(&session)).await;
            let has_ended = present.is_some_and(|present| present.state().is_final());
            if opened.is_ok() || !has_ended || begun.elapsed() >= self.inner.options.connect_timeout {
                return Ok(opened?);
            }
        }
    }

    /// Deletes the resource at `path` with its content. Returns whether there was one. Clients that have it
    /// open get an error from their next operation. They never reach a later resource at the same path.
    ///
    /// # Errors
    /// [`ResourceError::InUse`] if the resource has granted something, such as a
    /// lock that a client holds. Otherwise as [`Atomix::get`].
    pub async fn delete(&self, path: &str) -> Result<bool, Error> {
        Ok(delete(&self.session().await?, path, false).await? == Deleted::Gone)
    }

    /// As [`Atomix::delete`], but revokes grants first. [`Deleted::Revoking`] means that a holder still has
    /// its grant. The resource is deleted when the holder gives the grant back or its session ends. Until
    /// then, nothing else is granted at this path.
    ///
    /// # Errors
    /// As [`Atomix::get`].
    pub async fn delete_forced(&self, path: &str) -> Result<Deleted, Error> {
        Ok(delete(&self.session().await?, path, true).await?)
    }

    /// Resumes a resource that has [stopped](ResourceError::Stopped). All servers must run a later
    /// [revision](Resource::REVISION) of its code.
    ///
    /// # Errors
    /// As [`Atomix::get`].
    pub async fn resume(&self, path: &str) -> Result<Resumed, Error> {
        Ok(resume(&self.session().await?, path).await?)
    }

    /// Returns the kind of the resource at `path`, or `None` if there is none.
    ///
    /// # Errors
    /// As [`Atomix::get`].
    pub async fn exists(&self, path: &str) -> Result<Option<String>, Error> {
        Ok(exists(&self.session().await?, path).await?)
    }

    /// Returns the resources at a path and below it, ordered by path. `/` stands for all.
    ///
    /// # Errors
    /// As [`Atomix::get`].
    pub async fn keys(&self, under: &str) -> Result<Vec<Listed>, Error> {
        Ok(list(&self.session().await?, under).await?)
    }

    /// As [`Atomix::keys`], with the entries and bytes of each resource. The servers count both with each
    /// change, so the call costs no more for large resources than for small ones.
    ///
    /// A resource of a program's own kind is measured in the background once it has more than 64 KiB. Its
    /// size then follows a change by a second, or by longer if it is very large.
    ///
    /// ```
    /// # async fn example(atomix: atomix::Atomix) -> Result<(), atomix::Error> {
    /// let largest = atomix.sizes("/").await?.into_iter().max_by_key(|size| size.bytes);
    /// if let Some(size) = largest {
    ///     println!("{} has {} entries in {} bytes", size.path, size.entries, size.bytes);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`Atomix::get`]. [`ResourceError::NotUnderstood`] if the leader has an earlier version.
    pub async fn sizes(&self, under: &str) -> Result<Vec<ResourceSize>, Error> {
        Ok(sizes(&self.session().await?, under).await?)
    }

    /// As [`Atomix::keys`], but returns only the paths of resources that `R` can open.
    ///
    /// # Errors
    /// As [`Atomix::get`].
    pub async fn keys_of<R: ResourceHandle>(&self, under: &str) -> Result<Vec<String>, Error> {
        let kind = R::State::KIND;
        let kind = kind.strip_prefix("std/").unwrap_or(kind);
        let found = self.keys(under).await?.into_iter();
        Ok(found.filter(|listed| listed.kind == kind).map(|listed| listed.path).collect())
    }

    /// Opens the rules and tokens of the cluster.
    ///
    /// # Errors
    /// As [`Atomix::get`], and if there are rules and this client lacks the right `manage` at `/`.
    pub async fn permissions(&self) -> Result<DistributedPermissions, Error> {
        self.get(crate::permissions::PATH).await
    }

    /// Returns how many commands were sent more than once.
    #[must_use]
    pub fn retries(&self) -> u64 {
        self.inner.client.get().map_or(0, Client::retries)
    }

    /// Closes the session after all submitted operations are answered. Later operations are refused. If the
    /// cluster makes no progress for a session timeout, the call returns, and the cluster ends the session by
    /// its timeout.
    ///
    /// # Errors
    /// If the session has already ended.
    pub async fn close(&self) -> Result<(), Error> {
        match self.inner.client.get() {
            Some(client) => Ok(client.close().await?),
            None => Ok(()),
        }
    }

    /// Returns why the session has ended, or `None` if it is open or was never opened. After a recovery,
    /// returns why the previous session has ended.
    ///
    /// After [`SessionEnd::Restored`], the cluster's state is older than what this client has seen. Read
    /// again what matters.
    #[must_use]
    pub fn session_end(&self) -> Option<SessionEnd> {
        let client = self.inner.client.get()?;
        // A client can find the other cluster after its session has ended for another reason.
        let is_final = |end: &SessionEnd| {
            *end == SessionEnd::ClusterReplaced && *self.inner.states.borrow() == ClientState::Ended
        };
        client.last_end().filter(is_final).or_else(|| client.session().end()).or_else(|| client.last_end())
    }

    /// Returns the right and the path for whose lack the cluster has last refused a request of this session.
    /// Call it after [`NotDone::Forbidden`](crate::NotDone::Forbidden), or after [`SessionEnd::Denied`].
    /// Servers of earlier versions name neither.
    ///
    /// ```no_run
    /// # async fn example(atomix: atomix::Atomix) {
    /// if let Err(error) = atomix.delete("/billing/prices").await {
    ///     eprintln!("{}", atomix.missing_right().map_or(error.to_string(), |missing| missing.to_string()));
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn missing_right(&self) -> Option<MissingRight> {
        self.inner.client.get()?.session().missing_right()
    }

    /// Returns whether the last session has ended for good. A client that has not connected yet returns
    /// `false`.
    #[cfg(unix)]
    pub(crate) fn is_over(&self) -> bool {
        self.inner.client.get().is_some_and(|client| {
            let session = client.session();
            session.state().is_final() && session.client().is_none_or(|client| !*client.goes_on().borrow())
        })
    }
}

impl fmt::Debug for Atomix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Atomix").field("client", &self.inner.client.get()).finish_non_exhaustive()
    }
}
