//! The place of this client on a bus, also through recoveries.

use std::sync::{Arc, Weak};
use std::time::Duration;

use atomix_resource::{Handle, Index, Renewal, Renewing, ResourceError, Session};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::consumer::Consumers;
use super::driver::Order;
use super::error::BusError;
use super::op::{Leave, Place, Show};
use super::state::Bus;

/// Pause before a client repeats the registration of its address.
const PAUSE: Duration = Duration::from_millis(100);

/// An open bus. Handles, producers and consumers share it. When it is dropped, the driver ends.
#[derive(Debug)]
pub(super) struct Opened {
    pub(super) handle: Handle<Bus>,
    pub(super) address: String,
    pub(super) identity: u64,
    pub(super) consumers: Arc<Consumers>,
    pub(super) orders: mpsc::UnboundedSender<Order>,
    /// Held from reading the names until they are submitted: the last command has the latest names.
    pub(super) showing: Mutex<()>,
}

impl Opened {
    /// Tells all clients where this one listens, and which names it serves. Completes when they know.
    pub(super) fn show(&self) -> impl Future<Output = Result<(), BusError>> + Send + use<> {
        let in_order = self.showing.lock();
        let shown = self.handle.command_delivered(&Show { place: self.place() });
        drop(in_order);
        async move { refused(shown.await) }
    }

    /// As above, without waiting for the reply.
    pub(super) fn show_detached(&self) {
        let _in_order = self.showing.lock();
        self.handle.command_detached(&Show { place: self.place() });
    }

    fn place(&self) -> Place {
        let names = self.consumers.names().collect();
        Place { address: self.address.clone(), identity: self.identity, names }
    }

    /// Registers the address again in each later session of the client.
    pub(super) fn renew_always(self: &Arc<Self>) {
        if let Some(client) = self.handle.session().client() {
            let renewal: Weak<dyn Renewal> = Arc::downgrade(&(self.clone() as Arc<dyn Renewal>));
            // The client can open its next session in between.
            while !client.renew(&client.present(), renewal.clone()) {}
        }
    }
}

fn refused(shown: Result<(Index, bool), ResourceError>) -> Result<(), BusError> {
    match shown? {
        (_, true) => Ok(()),
        (_, false) => Err(BusError::Unreadable("the names of a client have more than 64 KiB".into())),
    }
}

impl Renewal for Opened {
    fn renew(self: Arc<Self>, session: Arc<dyn Session>) -> Renewing {
        let opened = Arc::downgrade(&self);
        Box::pin(async move {
            while !session.state().is_final() {
                let Some(opened) = opened.upgrade() else { return };
                if opened.handle.recovered().await {
                    // Not `show`: a silent client would hold up the recovery of this one.
                    let in_order = opened.showing.lock();
                    let shown = opened.handle.command(&Show { place: opened.place() });
                    drop(in_order);
                    let shown = shown.await;
                    if matches!(shown, Ok(_) | Err(ResourceError::Deleted))
                        || shown.is_err_and(|error| error.is_denied())
                    {
                        return;
                    }
                }
                drop(opened);
                session.sleep_until(session.now() + PAUSE).await;
            }
        })
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        self.handle.command_detached(&Leave {});
    }
}
