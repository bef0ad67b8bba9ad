//! The gateway, its builder, and the state that its requests share.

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
use crate::{Limits, dashboard, data, description, holding, journals, operators, queues, rate_limiters};

/// A set of routes along with their OpenAPI descriptions. One registration provides both, so they can't get
/// out of sync.
pub(crate) type Routes = OpenApiRouter<Arc<Shared>>;

/// The state that all requests share.
pub(crate) struct Shared {
    pub(crate) reception: Reception,
    pub(crate) limits: Limits,
    pub(crate) hosts: Hosts,
    pub(crate) is_insecure: bool,
    pub(crate) callers: Callers,
    pub(crate) sessions: holding::Sessions,
    pub(crate) events: Arc<Budget>,
    /// The memory budget for request bodies that are being received or handled, with one permit per byte.
    pub(crate) arriving: Semaphore,
    /// Limits concurrent doctor runs, because each one opens several connections to every member.
    pub(crate) examinations: Semaphore,
    /// Whether [`Gateway::stop`] was called.
    pub(crate) is_stopping: watch::Sender<bool>,
    #[cfg(unix)]
    pub(crate) controls: Option<crate::Controls>,
}

/// A gateway that serves the HTTP API and the dashboard of a cluster.
///
/// All clones of a gateway share the same sessions and event streams. See the [crate documentation](crate)
/// for an example.
#[derive(Clone)]
pub struct Gateway {
    pub(crate) shared: Arc<Shared>,
}

impl Gateway {
    /// Returns a builder for a gateway to `cluster`, which can be a `&Atomix` or a [`Reception`].
    pub fn builder(cluster: impl Into<Reception>) -> GatewayBuilder {
        GatewayBuilder {
            reception: cluster.into(),
            limits: Limits::default(),
            hosts: Hosts::default(),
            is_insecure: false,
            #[cfg(unix)]
            controls: None,
        }
    }

    /// Returns a router that serves the API under `/v1` and the dashboard at `/`.
    ///
    /// You can call this method outside a tokio runtime. The router only needs a runtime to handle requests.
    pub fn router(&self) -> Router {
        let recorded = data::routes().merge(queues::routes()).merge(rate_limiters::recorded_routes());
        let recorded = recorded.merge(holding::recorded_routes()).merge(journals::routes());
        let repeatable = request::idempotency::repeatable(recorded, &self.shared)
            .merge(rate_limiters::routes())
            .merge(queues::unrecorded_routes())
            .merge(journals::unrecorded_routes());
        let routes = repeatable.merge(holding::routes()).merge(operators::routes(&self.shared));
        let api = description::serve(routes)
            .method_not_allowed_fallback(async || {
                Problem::new(
                    Code::WrongMethod,
                    "this route doesn't support that HTTP method: see the `Allow` header for the supported \
                     methods",
                )
            })
            .route_layer(from_fn_with_state(self.shared.clone(), request::admit))
            .with_state(self.shared.clone());
        api.merge(dashboard::files().layer(from_fn_with_state(self.shared.clone(), request::check_host)))
            .fallback(async || {
                Problem::new(
                    Code::NoRoute,
                    "there is no such route: see /v1/openapi.json for the list of routes",
                )
            })
    }

    /// Closes all event streams and ends all waiting requests, so that the HTTP server can shut down
    /// gracefully.
    ///
    /// Any later requests fail as *not done*. Callers keep their sessions, and can continue to use them
    /// through another gateway.
    pub fn stop(&self) {
        self.shared.is_stopping.send_replace(true);
    }
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway").field("limits", &self.shared.limits).finish_non_exhaustive()
    }
}

/// A builder for a [`Gateway`].
#[derive(Debug)]
#[must_use]
pub struct GatewayBuilder {
    reception: Reception,
    limits: Limits,
    hosts: Hosts,
    is_insecure: bool,
    #[cfg(unix)]
    controls: Option<crate::Controls>,
}

impl GatewayBuilder {
    /// Adds a host name that callers may use to reach the gateway.
    ///
    /// Without HTTPS, the gateway only accepts requests that are addressed to an IP address, to `localhost`,
    /// or to a name that you add here. This prevents DNS rebinding, in which a web page points its own host
    /// name at the gateway's address in order to use the API from a visitor's browser.
    pub fn host(mut self, name: &str) -> Self {
        self.hosts.add(name);
        self
    }

    /// Accepts callers without credentials from any address, even though the cluster has no TLS. By default,
    /// such a caller must connect from loopback, and not through a proxy.
    ///
    /// **Any process that can reach the router can then do everything that an anonymous client can,** so you
    /// must put the router behind your own authentication.
    ///
    /// ```
    /// # fn example(atomix: &atomix::Atomix) {
    /// let router = atomix_http::Gateway::builder(atomix).insecure().build().router();
    /// # }
    /// ```
    pub fn insecure(mut self) -> Self {
        self.is_insecure = true;
        self
    }

    /// Enables the routes under `/v1/dev` and the dashboard buttons that kill, freeze and isolate the servers
    /// of a cluster in this process.
    ///
    /// If the cluster has ACL rules, a caller needs the `manage` permission at `/` to use these controls.
    #[cfg(unix)]
    pub fn controls(mut self, controls: crate::Controls) -> Self {
        self.controls = Some(controls);
        self
    }

    /// Sets the gateway's limits on requests, sessions and event streams.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Builds the gateway. The gateway doesn't connect to the cluster until it receives its first request.
    #[must_use]
    pub fn build(self) -> Gateway {
        let GatewayBuilder { reception, limits, hosts, is_insecure, .. } = self;
        let shared = Shared {
            reception,
            hosts,
            is_insecure,
            callers: Callers::new(&limits),
            sessions: holding::Sessions::new(),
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
