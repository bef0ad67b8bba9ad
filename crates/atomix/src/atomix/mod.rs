//! The `Atomix` client. Its methods are spread over the submodules by topic.

// Rustdoc lists methods in the order of these modules, so the most commonly used ones come first.
mod builder;
mod connecting;
mod families;
mod resources;
mod session;

mod first_connection;
mod revoking;

use std::fmt;
use std::sync::Arc;

use atomix_client::{Client, ClientOptions};
use atomix_resource::grant::Owners;
use atomix_session::ClientState;
use atomix_transport::Transport;
use tokio::sync::{Notify, OnceCell, watch};

pub use self::builder::AtomixBuilder;
#[cfg(all(unix, feature = "server"))]
pub(crate) use self::builder::check_command_bytes;
pub(crate) use self::first_connection::FirstConnection;
use crate::guests::GuestRoutes;

/// A client for an Atomix cluster, which opens resources and keeps a session alive for them.
///
/// Create a client with [`Atomix::builder`], or get one from a [`Replica`](crate::Replica) if you embed a
/// server. In tests, you can get one from a [`Cluster`](crate::Cluster). A process usually needs only one
/// client, because clones are cheap and share the same session.
///
/// | Task | Methods |
/// |---|---|
/// | Open a built-in resource | [`map`](Atomix::map), [`lock`](Atomix::lock), [`task_queue`](Atomix::task_queue) and [others](crate#resources) |
/// | Open a resource of any type, including a custom one | [`get`](Atomix::get), [`create`](Atomix::create), [`open`](Atomix::open) |
/// | Find or delete resources | [`exists`](Atomix::exists), [`keys`](Atomix::keys), [`delete`](Atomix::delete) |
/// | Monitor this client's [session](crate#sessions) | [`states`](Atomix::states), [`session_end`](Atomix::session_end) |
/// | List other clients, holders and waiters | [`sessions`](Atomix::sessions), [`participants`](Atomix::participants) |
/// | Revoke a lock, or end another client's session | [`revoke`](Atomix::revoke), [`end_session`](Atomix::end_session) |
/// | Operate the cluster | [`doctor`](Atomix::doctor), [`permissions`](Atomix::permissions), [`save_backup`](Atomix::save_backup) |
///
/// The session is closed in the background once you drop all clones of the client and all of its handles. You
/// should still call [`Atomix::close`] before your application exits. Otherwise, other clients may have to
/// wait for the session timeout before they can acquire this client's locks.
pub struct Atomix {
    inner: Arc<Inner>,
    /// The guards under which this client was cloned.
    owners: Owners,
}

/// A clone that you make inside a guard's `run` belongs to that guard, and so do the handles that a spawned
/// task opens through it. Their writes are rejected once the guard is lost.
impl Clone for Atomix {
    fn clone(&self) -> Self {
        Atomix { inner: self.inner.clone(), owners: self.owners.for_clone() }
    }
}

struct Inner {
    options: ClientOptions,
    transport: Arc<dyn Transport>,
    routes: GuestRoutes,
    first_connection: FirstConnection,
    /// Notified when the application closes the client. This cancels any calls that are still waiting for the
    /// embedded server to become ready.
    closing: Notify,
    client: OnceCell<Client>,
    states: watch::Sender<ClientState>,
}

impl Atomix {
    /// Returns a client that connects when it is first used.
    pub(crate) fn lazy(
        options: ClientOptions,
        transport: Arc<dyn Transport>,
        routes: GuestRoutes,
        first_connection: FirstConnection,
    ) -> Self {
        let states = watch::Sender::new(ClientState::Suspended);
        let closing = Notify::new();
        let client = OnceCell::new();
        Atomix {
            inner: Arc::new(Inner { options, transport, routes, first_connection, closing, client, states }),
            owners: Owners::default(),
        }
    }

    #[cfg(feature = "messaging")]
    pub(crate) fn transport(&self) -> Arc<dyn Transport> {
        self.inner.transport.clone()
    }

    #[cfg(feature = "messaging")]
    pub(crate) fn host(&self) -> Arc<dyn crate::Host> {
        self.inner.options.host.clone()
    }

    /// Returns the client's options and transport, for making requests outside the session.
    pub(crate) fn options_and_transport(&self) -> (&ClientOptions, Arc<dyn Transport>) {
        (&self.inner.options, self.inner.transport.clone())
    }

    pub(crate) fn routes(&self) -> &GuestRoutes {
        &self.inner.routes
    }

    /// Returns `true` if the client's session has ended and the client won't open another one. Returns
    /// `false` if the client hasn't connected yet.
    #[cfg(all(unix, feature = "server"))]
    pub(crate) fn has_ended_permanently(&self) -> bool {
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
