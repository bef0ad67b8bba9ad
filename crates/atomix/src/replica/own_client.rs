//! A replica's own client, which is replaced when it ends and whose state affects the server's readiness.

use atomix_protocol::status::Status;
use atomix_server::Remark;
use atomix_session::ClientState;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::Atomix;

/// A channel that tracks the state of one client.
type States = watch::Receiver<ClientState>;

/// Holds a replica's current client.
pub(super) struct OwnClient {
    atomix: Mutex<Atomix>,
    states: watch::Sender<States>,
}

impl OwnClient {
    pub(super) fn new(atomix: Atomix) -> Self {
        OwnClient { states: watch::Sender::new(atomix.states()), atomix: Mutex::new(atomix) }
    }

    /// Returns the current client. If that client has ended permanently, first replaces it with the result of
    /// `successor`.
    pub(super) fn get(&self, successor: impl FnOnce(&Atomix) -> Atomix) -> Atomix {
        let mut atomix = self.atomix.lock();
        if atomix.has_ended_permanently() {
            *atomix = successor(&atomix);
            self.states.send_replace(atomix.states());
        }
        atomix.clone()
    }

    /// Spawns a task that marks the server as not ready whenever the client can't recover without the
    /// application's help. This is the case if the client has ended, or if lost guards block its recovery.
    pub(super) fn report_to(&self, remark: Remark) {
        let mut clients = self.states.subscribe();
        tokio::spawn(async move {
            let mut states = clients.borrow_and_update().clone();
            loop {
                remark.set(problem_of(*states.borrow_and_update()));
                tokio::select! {
                    biased;
                    replaced = clients.changed() => match replaced {
                        Ok(()) => states = clients.borrow_and_update().clone(),
                        Err(_) => return,
                    },
                    Ok(()) = states.changed() => {}
                }
            }
        });
    }
}

fn problem_of(state: ClientState) -> Option<String> {
    let ended = Status::CLIENT_HAS_ENDED;
    match state {
        ClientState::Ended => Some(format!(
            "{ended}: restart the application, or call `Replica::atomix` to get a new client and reopen \
             your resources"
        )),
        ClientState::Recovering { guards: guards @ 1.. } => Some(format!(
            "{ended} its session: the client will open a new session once the application drops its lost \
             guards ({guards})"
        )),
        _ => None,
    }
}
