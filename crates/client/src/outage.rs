//! Warns once when a client has been cut off from the leader, and reports the end of that (O2).
//!
//! A gateway has thousands of clients that lose the leader together. So the clients of one host and one
//! cluster share an outage: the first to notice it warns, and the first to reconnect ends it.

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

/// Maximum wait before the warning. By default, calls fail after this time.
const MAX_WARNING_DELAY: Duration = Duration::from_secs(30);

/// The outages that clients of this process have warned of.
static OUTAGES: Mutex<Vec<Weak<Outage>>> = Mutex::new(Vec::new());

struct Outage {
    host: Arc<dyn Host>,
    cluster: Option<ClusterId>,
    since: Instant,
    has_ended: AtomicBool,
}

/// Follows one client through all its sessions.
pub(crate) struct OutageLog {
    shared: Arc<Shared>,
    host: Arc<dyn Host>,
    own_server: Option<OwnServer>,
    /// Wait before the warning. A client does not know how long elections take, but a pause within its session
    /// timeout is one that the program expects.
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

    /// Runs until the client has ended. The waits can't fail, because `shared` has the sender.
    pub(crate) async fn run(self) {
        let mut states = self.shared.states.subscribe();
        loop {
            let state = *states.borrow_and_update();
            if state == ClientState::Ended {
                return;
            }
            // A client with lost guards waits for its program, and has a warning for that.
            if !matches!(state, ClientState::Suspended | ClientState::Recovering { guards: 0 }) {
                let _ = states.changed().await;
                continue;
            }
            let since = Instant::now();
            if timeout(self.warning_delay, states.changed()).await.is_ok() || self.belongs_to_member() {
                continue;
            }
            // After a restore, new sessions are suspended for a while, although the leader serves them (S13).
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

    /// Returns whether a member embeds this client. That server warns in the same log, and knows the cause.
    fn belongs_to_member(&self) -> bool {
        self.own_server.as_ref().is_some_and(|own| (own.read_status)().server.is_some())
    }

    /// Returns the current outage. Warns if it is a new one.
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
            // During a recovery, the core is that of the session that has ended.
            last_failure = (state == ClientState::Suspended).then(|| core.last_failure()),
            "the client has been unable to reach a leader for {:.0?} and is still trying: check the \
             network, and run `atomix doctor`",
            since.elapsed()
        );
        outage
    }

    /// Logs the end of an outage, if this client is the first that has reconnected, or the last that has ended.
    fn leave_outage(&self, outage: Arc<Outage>, is_connected: bool) {
        let time = outage.since.elapsed();
        if is_connected {
            if !outage.has_ended.swap(true, Ordering::Relaxed) {
                info!("the client has a leader again, after {time:.0?}");
            }
        } else if Arc::into_inner(outage).is_some_and(|outage| !outage.has_ended.into_inner()) {
            let end = self.shared.core().with(|core| core.end()).map(tracing::field::display);
            info!(end, "the client has ended, after {time:.0?} without a leader");
        }
    }
}
