//! The gateway: its settings, the state that its requests share, and its router.

use std::fmt;
use std::sync::Arc;

use atomix::guests::Reception;
use axum::Router;
use axum::middleware::from_fn_with_state;
use tokio::sync::{Semaphore, watch};
use utoipa_axum::router::OpenApiRouter;

use crate::callers::Callers;
use crate::events::Budget;
use crate::problem::{Code, Problem};
use crate::request::{self, Hosts};
use crate::{Limits, dashboard, data, description, holding, operators, queues};

/// Routes with their description. Each route is registered once, so the two can't differ.
pub(crate) type Routes = OpenApiRouter<Arc<Shared>>;

/// The state that all requests share.
pub(crate) struct Shared {
    pub(crate) reception: Reception,
    pub(crate) limits: Limits,
    pub(crate) hosts: Hosts,
    pub(crate) callers: Callers,
    pub(crate) sessions: holding::Sessions,
    pub(crate) events: Arc<Budget>,
    /// Room for bodies that arrive, in bytes.
    pub(crate) arriving: Semaphore,
    /// Turns for the doctor, which opens several connections to each member.
    pub(crate) examinations: Semaphore,
    /// Whether [`Gateway::stop`] was called.
    pub(crate) is_stopping: watch::Sender<bool>,
    #[cfg(unix)]
    pub(crate) controls: Option<crate::Controls>,
}

/// The HTTP API of a cluster, with its dashboard. Clones share their sessions and streams.
///
/// The [crate's page](crate) has an example.
#[derive(Clone)]
pub struct Gateway {
    pub(crate) shared: Arc<Shared>,
}

impl Gateway {
    /// Returns a builder. `cluster` is a `&Atomix`, or a [`Reception`].
    pub fn builder(cluster: impl Into<Reception>) -> GatewayBuilder {
        GatewayBuilder {
            reception: cluster.into(),
            limits: Limits::default(),
            hosts: Hosts::default(),
            #[cfg(unix)]
            controls: None,
        }
    }

    /// Returns the router, with the API below `/v1` and the dashboard at `/`. It needs a tokio runtime only
    /// when it answers.
    pub fn router(&self) -> Router {
        let repeatable =
            request::idempotency::repeatable(data::routes().merge(queues::routes()), &self.shared);
        let routes = repeatable.merge(holding::routes()).merge(operators::routes(&self.shared));
        let api = description::serve(routes)
            .method_not_allowed_fallback(async || {
                Problem::new(Code::WrongMethod, "this route has other methods: see the header `Allow`")
            })
            .route_layer(from_fn_with_state(self.shared.clone(), request::admit))
            .with_state(self.shared.clone());
        api.merge(dashboard::files().layer(from_fn_with_state(self.shared.clone(), request::check_host)))
            .fallback(async || {
                Problem::new(Code::NoRoute, "there is no such route: /v1/openapi.json lists all")
            })
    }

    /// Ends all streams and waits, so that a server can stop gracefully. Later requests are *not done*.
    ///
    /// Callers keep their sessions, and go on at another gateway.
    pub fn stop(&self) {
        self.shared.is_stopping.send_replace(true);
    }
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway").field("limits", &self.shared.limits).finish_non_exhaustive()
    }
}

/// Settings of a [`Gateway`].
#[derive(Debug)]
#[must_use]
pub struct GatewayBuilder {
    reception: Reception,
    limits: Limits,
    hosts: Hosts,
    #[cfg(unix)]
    controls: Option<crate::Controls>,
}

impl GatewayBuilder {
    /// Adds a host name under which callers reach the gateway.
    ///
    /// Without HTTPS, the gateway answers only at IP addresses, at `localhost` and at these names. Otherwise
    /// a web page could bind its own name to the gateway's address, and use the API from a browser.
    pub fn host(mut self, name: &str) -> Self {
        self.hosts.add(name);
        self
    }

    /// Adds the routes below `/v1/dev` and the dashboard's buttons, which kill, freeze and isolate the servers
    /// of a cluster in this process. With rules, a caller needs the right `manage` at `/` for them.
    #[cfg(unix)]
    pub fn controls(mut self, controls: crate::Controls) -> Self {
        self.controls = Some(controls);
        self
    }

    /// Sets the limits.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Returns the gateway. It connects to the cluster at the first request.
    #[must_use]
    pub fn build(self) -> Gateway {
        let GatewayBuilder { reception, limits, hosts, .. } = self;
        let shared = Shared {
            reception,
            hosts,
            callers: Callers::new(&limits),
            sessions: holding::Sessions::new(&limits),
            events: Arc::new(Budget::new(&limits)),
            arriving: Semaphore::new(limits.arriving_bytes.min(Semaphore::MAX_PERMITS)),
            examinations: Semaphore::new(operators::EXAMINATIONS),
            is_stopping: watch::Sender::new(false),
            #[cfg(unix)]
            controls: self.controls,
            limits,
        };
        Gateway { shared: Arc::new(shared) }
    }
}
