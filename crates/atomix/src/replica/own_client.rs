//! The client of a replica, and what its end means for readiness.

use atomix_protocol::status::Status;
use atomix_server::Remark;
use atomix_session::ClientState;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::Atomix;

/// The states of the present client.
type States = watch::Receiver<ClientState>;

/// The present client of a replica.
pub(super) struct OwnClient {
    atomix: Mutex<Atomix>,
    states: watch::Sender<States>,
}

impl OwnClient {
    pub(super) fn new(atomix: Atomix) -> Self {
        OwnClient { states: watch::Sender::new(atomix.states()), atomix: Mutex::new(atomix) }
    }

    /// Returns the client. If it has ended for good, `successor` makes the next one from it.
    pub(super) fn get(&self, successor: impl FnOnce(&Atomix) -> Atomix) -> Atomix {
        let mut atomix = self.atomix.lock();
        if atomix.has_ended_permanently() {
            *atomix = successor(&atomix);
            self.states.send_replace(atomix.states());
        }
        atomix.clone()
    }

    /// From now on, the server is not ready while the program's handles can't work again by themselves.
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
            "{ended}: restart the application, or open its resources again from `Replica::atomix`"
        )),
        ClientState::Recovering { guards: guards @ 1.. } => Some(format!(
            "{ended} its session: a new one will open once the application has dropped its lost guards \
             ({guards})"
        )),
        _ => None,
    }
}
