//! A client of a cluster, and the way to its resources.

// Rustdoc shows the methods in the order of these modules, so the everyday ones come first.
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
use atomix_session::ClientState;
use atomix_transport::Transport;
use tokio::sync::{Notify, OnceCell, watch};

pub use self::builder::AtomixBuilder;
#[cfg(unix)]
pub(crate) use self::builder::check_command_bytes;
pub(crate) use self::first_connection::FirstConnection;
use crate::guests::GuestRoutes;

/// A client of a cluster: it opens resources, and keeps their session alive.
///
/// A service gets its client from [`Atomix::builder`], or from a [`Replica`](crate::Replica) in the same
/// process. A test gets one from a [`Cluster`](crate::Cluster). A process usually needs only one client,
/// because clones are cheap and share the session.
///
/// | to | call |
/// |---|---|
/// | open a resource of Atomix | [`map`](Atomix::map), [`lock`](Atomix::lock), [`task_queue`](Atomix::task_queue), and [the others](crate#resources) |
/// | open a resource of any kind, also your own | [`get`](Atomix::get), [`create`](Atomix::create), [`open`](Atomix::open) |
/// | find or delete resources | [`exists`](Atomix::exists), [`keys`](Atomix::keys), [`delete`](Atomix::delete) |
/// | follow the [session](crate#sessions) | [`states`](Atomix::states), [`session_end`](Atomix::session_end) |
/// | see other clients, holders and waiters | [`sessions`](Atomix::sessions), [`participants`](Atomix::participants) |
/// | take a lock away, or end a session | [`revoke`](Atomix::revoke), [`end_session`](Atomix::end_session) |
/// | operate the cluster | [`doctor`](Atomix::doctor), [`permissions`](Atomix::permissions), [`save_backup`](Atomix::save_backup) |
///
/// The session closes when the last clone and the last handle are dropped. Call [`Atomix::close`] before the
/// program exits. Otherwise other clients may wait for this client's locks until the session timeout.
#[derive(Clone)]
pub struct Atomix {
    inner: Arc<Inner>,
}

struct Inner {
    options: ClientOptions,
    transport: Arc<dyn Transport>,
    routes: GuestRoutes,
    first_connection: FirstConnection,
    /// Ends the calls that wait for a replica's server when the program closes the client.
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
        #[cfg(feature = "collections")]
        crate::families::register_errors();
        let states = watch::Sender::new(ClientState::Suspended);
        let closing = Notify::new();
        let client = OnceCell::new();
        Atomix {
            inner: Arc::new(Inner { options, transport, routes, first_connection, closing, client, states }),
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

    /// Returns the options and the transport, for requests beside the session.
    pub(crate) fn reach(&self) -> (&ClientOptions, Arc<dyn Transport>) {
        (&self.inner.options, self.inner.transport.clone())
    }

    pub(crate) fn routes(&self) -> &GuestRoutes {
        &self.inner.routes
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
