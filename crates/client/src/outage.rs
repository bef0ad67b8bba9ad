//! Logs one warning when a client can't reach a leader, and one message when the outage is over (O2).
//!
//! A gateway can have thousands of clients that lose the leader together. Clients with the same host and
//! cluster therefore share an `Outage`: the first to notice it logs the warning, and the first to reconnect
//! logs the recovery.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use atomix_host::Host;
use atomix_protocol::{Address, ClusterId, limits};
use atomix_session::ClientState;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use crate::recovery::Shared;
use crate::{ClientOptions, OwnServer};

/// The longest delay before the warning. This matches the default operation timeout, after which calls fail.
const MAX_WARNING_DELAY: Duration = Duration::from_secs(30);

/// The outages that clients in this process have already logged a warning for.
static OUTAGES: Mutex<Vec<Weak<Outage>>> = Mutex::new(Vec::new());

struct Outage {
    host: Arc<dyn Host>,
    cluster: Option<ClusterId>,
    since: Instant,
    has_ended: AtomicBool,
}

/// The task that logs one client's outages, across all of its sessions.
pub(crate) struct OutageLog {
    shared: Arc<Shared>,
    host: Arc<dyn Host>,
    own_server: Option<OwnServer>,
    /// How long the client must be without a leader before it logs a warning. The client doesn't know how
    /// long elections take, so the delay is based on the session timeout. The application already expects
    /// pauses of that length.
    warning_delay: Duration,
}

impl OutageLog {
    pub(crate) fn new(shared: Arc<Shared>, options: &ClientOptions) -> Self {
        OutageLog {
            shared,
            host: options.host.clone(),
            own_server: options.own_server.clone(),
            warning_delay: options.session_timeout.clamp(limits::SESSION_TIMEOUT, MAX_WARNING_DELAY),
        }
    }

    /// Runs until the client ends. Waiting for a state change can't fail, because `shared` owns the sender.
    pub(crate) async fn run(self) {
        let mut states = self.shared.states.subscribe();
        loop {
            let state = *states.borrow_and_update();
            if state == ClientState::Ended {
                return;
            }
            // Don't report an outage while recovery is waiting for the application to drop its guards. The
            // client logs a separate warning about that.
            if !matches!(state, ClientState::Suspended | ClientState::Recovering { guards: 0 }) {
                let _ = states.changed().await;
                continue;
            }
            let since = Instant::now();
            if timeout(self.warning_delay, states.changed()).await.is_ok() || self.belongs_to_member() {
                continue;
            }
            // After the cluster is restored from a backup, new sessions are suspended for a while even though
            // there is a leader (S13). That isn't an outage.
            if self.shared.core().with(|core| core.is_settling()) {
                continue;
            }
            let outage = self.join_outage(since, state);
            let is_over =
                |state: &ClientState| matches!(state, ClientState::Connected { .. } | ClientState::Ended);
            let is_connected = states.wait_for(is_over).await.is_ok_and(|state| *state != ClientState::Ended);
            self.leave_outage(outage, is_connected);
        }
    }

    /// Returns whether this client belongs to an embedded server that is a cluster member. Such a server logs
    /// its own warning, which can also explain the cause.
    fn belongs_to_member(&self) -> bool {
        self.own_server.as_ref().is_some_and(|own| (own.read_status)().server.is_some())
    }

    /// Returns the ongoing outage of this client's cluster. If there isn't one yet, creates it and logs the
    /// warning.
    fn join_outage(&self, since: Instant, state: ClientState) -> Arc<Outage> {
        let core = self.shared.core();
        let (cluster, servers) = core.with(|core| (core.cluster(), core.servers().to_vec()));
        let mut outages = OUTAGES.lock();
        outages.retain(|outage| outage.upgrade().is_some_and(|it| !it.has_ended.load(Ordering::Relaxed)));
        let is_same =
            |outage: &Arc<Outage>| Arc::ptr_eq(&outage.host, &self.host) && outage.cluster == cluster;
        if let Some(outage) = outages.iter().filter_map(Weak::upgrade).find(is_same) {
            return outage;
        }
        let outage = Arc::new(Outage { host: self.host.clone(), cluster, since, has_ended: false.into() });
        outages.push(Arc::downgrade(&outage));
        drop(outages);
        warn!(
            servers = Vec::from_iter(servers.iter().map(Address::as_str)).join(","),
            // During recovery, `core` belongs to the previous session, so its last failure is out of date.
            last_failure = (state == ClientState::Suspended).then(|| core.last_failure()),
            "the client has been unable to reach a leader for {:.0?} and is still trying: check the \
             network, and run `atomix doctor`",
            since.elapsed()
        );
        outage
    }

    /// Logs the end of an outage, once for all the clients that share it. The first client to reconnect logs
    /// the message. If none of them reconnects, the last one to shut down does.
    fn leave_outage(&self, outage: Arc<Outage>, is_connected: bool) {
        let time = outage.since.elapsed();
        if is_connected {
            if !outage.has_ended.swap(true, Ordering::Relaxed) {
                info!("the client has a leader again after {time:.0?}");
            }
        } else if Arc::into_inner(outage).is_some_and(|outage| !outage.has_ended.into_inner()) {
            let end = self.shared.core().with(|core| core.end()).map(tracing::field::display);
            info!(end, "the client stopped after {time:.0?} without a leader");
        }
    }
}
