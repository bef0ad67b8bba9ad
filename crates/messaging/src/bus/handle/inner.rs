//! The place of this client on a bus, also through recoveries.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};

use atomix_resource::{Handle, Renewal, Renewing, ResourceError, Session, View, keep_trying};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::consumer::Consumers;
use super::driver::Instruction;
use crate::bus::error::BusError;
use crate::bus::op::{Leave, Place, Show};
use crate::bus::state::Bus;

/// An open bus. Handles, producers and consumers share it. When it is dropped, the driver ends.
#[derive(Debug)]
pub(super) struct BusInner {
    pub(super) handle: Handle<Bus>,
    pub(super) view: View<Bus>,
    pub(super) address: String,
    pub(super) identity: u64,
    pub(super) consumers: Arc<Consumers>,
    pub(super) instructions: mpsc::UnboundedSender<Instruction>,
    /// Bytes of the requests that have not ended.
    pub(super) unfinished: Arc<AtomicUsize>,
    /// Held from reading the names until they are submitted: the last command has the latest names.
    pub(super) showing: Mutex<()>,
}

impl BusInner {
    /// Returns whether the driver runs.
    pub(super) fn is_open(&self) -> bool {
        !self.instructions.is_closed()
    }

    /// Tells all clients where this one listens, and which names it serves. Completes when they know.
    pub(super) fn show(self: &Arc<Self>) -> impl Future<Output = Result<(), BusError>> + Send + use<> {
        let opened = self.clone();
        let view = self.view.clone();
        // An attempt in a later session names the consumers of that time.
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
            // Just after a recovery, this client may not follow the places yet.
            if !view.is_confirmed() {
                view.refresh().await?;
            }
            Ok(())
        }
    }

    /// As above, without waiting for the reply.
    pub(super) fn show_detached(&self) {
        self.with_place(|show| self.handle.command_detached(show));
    }

    /// Calls `submit` with the command that names the present consumers.
    fn with_place<T>(&self, submit: impl FnOnce(&Show) -> T) -> T {
        let _in_order = self.showing.lock();
        let names = self.consumers.with(|inbox| inbox.names());
        submit(&Show { place: Place { address: self.address.clone(), identity: self.identity, names } })
    }

    /// Registers the address again in each later session of the client.
    pub(super) fn renew_in_each_session(self: &Arc<Self>) {
        if let Some(client) = self.handle.session().client() {
            let renewal: Weak<dyn Renewal> = Arc::downgrade(&(self.clone() as Arc<dyn Renewal>));
            // The client can open its next session in between.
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
            // Not `show`: a silent client would hold up the recovery of this one.
            let shown = opened.with_place(|show| opened.handle.reserved().command(show)).await;
            shown.err().is_none_or(|error| error == ResourceError::Deleted || error.is_denied())
        })
    }
}

impl Drop for BusInner {
    fn drop(&mut self) {
        self.handle.command_detached(&Leave {});
    }
}
