//! The shared state of an open bus. This module keeps the client's registration up to date, and renews it
//! when the client recovers from a lost session.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};

use atomix_resource::{Handle, NotDone, Renewal, Renewing, ResourceError, Session, View, keep_trying};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::consumer::Consumers;
use super::driver::Instruction;
use crate::bus::error::BusError;
use crate::bus::op::{Leave, Place, Show};
use crate::bus::state::Bus;

/// An open bus, which is shared by its handles, producers and consumers. Dropping it removes the registration
/// and lets the driver stop.
#[derive(Debug)]
pub(super) struct BusInner {
    pub(super) handle: Handle<Bus>,
    pub(super) view: View<Bus>,
    pub(super) address: String,
    pub(super) identity: u64,
    pub(super) consumers: Arc<Consumers>,
    pub(super) instructions: mpsc::UnboundedSender<Instruction>,
    /// The total size of this client's unfinished requests, in bytes.
    pub(super) unfinished: Arc<AtomicUsize>,
    /// Held while we read the consumer names and submit them, so that the last `Show` command always has the
    /// latest names.
    pub(super) showing: Mutex<()>,
}

impl BusInner {
    /// Returns whether the driver is still accepting instructions.
    pub(super) fn is_open(&self) -> bool {
        !self.instructions.is_closed()
    }

    /// Registers this client's address and the names that it serves. Completes once all live clients of the
    /// bus have received the registration.
    pub(super) fn show(self: &Arc<Self>) -> impl Future<Output = Result<(), BusError>> + Send + use<> {
        let opened = self.clone();
        let view = self.view.clone();
        // Build the command for each attempt, so that a retry in a new session has the current consumer
        // names.
        let shown = self
            .handle
            .in_open_session(move |present| opened.with_place(|show| present.command_delivered(show)));
        async move {
            let too_long = || {
                BusError::Unreadable(
                    "this client's consumer names exceed the limit of 64 KiB in total".into(),
                )
            };
            shown.await?.1.then_some(()).ok_or_else(too_long)?;
            // Right after a session recovery, this client's own view may not be up to date yet.
            if !view.is_confirmed() {
                view.refresh().await?;
            }
            Ok(())
        }
    }

    /// Submits the current registration like `show`, but doesn't wait for the response.
    pub(super) fn show_detached(&self) {
        self.with_place(|show| self.handle.command_detached(show));
    }

    /// Calls `submit` with a `Show` command that lists the current consumer names.
    fn with_place<T>(&self, submit: impl FnOnce(&Show) -> T) -> T {
        let _in_order = self.showing.lock();
        let names = self.consumers.with(|inbox| inbox.names());
        submit(&Show { place: Place { address: self.address.clone(), identity: self.identity, names } })
    }

    /// Arranges for the registration to be renewed whenever the client opens a new session.
    pub(super) fn renew_in_each_session(self: &Arc<Self>) {
        if let Some(client) = self.handle.session().client() {
            let renewal: Weak<dyn Renewal> = Arc::downgrade(&(self.clone() as Arc<dyn Renewal>));
            // Retry if the client opens another session between the calls to `current` and `renew`.
            while !client.renew(&client.current(), renewal.clone()) {}
        }
    }
}

impl Renewal for BusInner {
    fn renew(self: Arc<Self>, session: Arc<dyn Session>) -> Renewing {
        keep_trying(&self, session, |opened| async move {
            if !opened.handle.recovered().await {
                return false;
            }
            if !opened.is_open() {
                return true;
            }
            // Don't use `show`, which waits for all other clients. An unresponsive one would delay this
            // client's recovery.
            let shown = opened.with_place(|show| opened.handle.reserved().command(show)).await;
            match shown {
                Err(ResourceError::NotDone(NotDone::Forbidden)) => {
                    _ = opened.instructions.send(Instruction::Close);
                    true
                }
                shown => shown.err().is_none_or(|error| error == ResourceError::Deleted || error.is_denied()),
            }
        })
    }
}

impl Drop for BusInner {
    fn drop(&mut self) {
        self.handle.command_detached(&Leave {});
    }
}
