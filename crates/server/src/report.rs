//! Publishes a server's status, and its reason for stopping, to the application in the same process.

use std::collections::BTreeMap;
use std::sync::Arc;

use atomix_host::Host;
use atomix_protocol::Address;
use atomix_protocol::status::Status;
use crossbeam_channel::{Sender, bounded};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::ServerError;
use crate::worker::no_thread;

/// The sending side of a server's status and stop reason. The event loop shares it with the code that
/// supervises the loop.
///
/// Receivers keep the last status forever, so every way of stopping must call [`Report::end`]. That includes
/// panics and dropped tasks, after which none of the loop's own code runs.
pub(crate) struct Report {
    latest: Arc<Mutex<Latest>>,
    outlet: ChannelWriter,
    remark: Remark,
}

/// The receiving side of a `Report`, which the `Server` handle holds.
pub(crate) struct Receivers {
    latest: Arc<Mutex<Latest>>,
    pub(crate) statuses: watch::Receiver<Status>,
    /// Why the server stopped serving, or `None` while it is still serving.
    pub(crate) ended: watch::Receiver<Option<ServerError>>,
    /// Completes after the `Report` has been dropped and the other channels have closed.
    pub(crate) finished: oneshot::Receiver<()>,
    pub(crate) remark: Remark,
}

/// A message and gauges that the application adds to its server's reports.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Remark {
    text: Arc<Mutex<Option<String>>>,
    gauges: Arc<Mutex<BTreeMap<&'static str, u64>>>,
}

impl Remark {
    /// Sets or clears a message that is appended to the status notice. Only the status that is read in this
    /// process includes the message.
    pub fn set(&self, text: Option<String>) {
        *self.text.lock() = text;
    }

    /// Sets a gauge that is reported to `atomix doctor` along with the server's own counters. The gauge isn't
    /// exported as a metric.
    pub fn set_gauge(&self, name: &'static str, value: u64) {
        self.gauges.lock().insert(name, value);
    }
}

#[derive(Clone)]
struct Latest {
    status: Status,
    ended: Option<ServerError>,
}

/// Determines which thread updates the watch channels. An update blocks for as long as the application holds
/// a borrow of the status.
enum ChannelWriter {
    /// The event loop updates the channels itself. This is used when the loop runs on the application's
    /// runtime, where the application can block it anyway.
    Direct(Channels),
    /// A dedicated thread updates the channels, so that the event loop never blocks. Each message wakes the
    /// thread, which exits when the sender is dropped.
    Thread(Sender<()>),
}

/// The senders of the watch channels. `_finished` must be the last field, so that it is dropped after the
/// other channels have closed.
struct Channels {
    latest: Arc<Mutex<Latest>>,
    status: watch::Sender<Status>,
    ended: watch::Sender<Option<ServerError>>,
    _finished: oneshot::Sender<()>,
}

impl Report {
    /// Returns the gauges that the application set with `Remark::set_gauge`.
    pub(crate) fn application_gauges(&self) -> BTreeMap<&'static str, u64> {
        self.remark.gauges.lock().clone()
    }

    /// Creates a report and its receivers. If `host` is provided, a dedicated thread updates the channels.
    pub(crate) fn new(status: Status, host: Option<&dyn Host>) -> Result<(Self, Receivers), ServerError> {
        let (sender, statuses) = watch::channel(status.clone());
        let (ending, ended) = watch::channel(None);
        let (_finished, finished) = oneshot::channel();
        let latest = Arc::new(Mutex::new(Latest { status, ended: None }));
        let channels = Channels { latest: latest.clone(), status: sender, ended: ending, _finished };
        let outlet = match host {
            Some(host) => {
                let (wake, woken) = bounded(1);
                let work = move || woken.iter().for_each(|()| channels.pass_on());
                host.spawn_thread("atomix-status", Box::new(work)).map_err(no_thread)?;
                ChannelWriter::Thread(wake)
            }
            None => ChannelWriter::Direct(channels),
        };
        let remark = Remark::default();
        let report = Report { latest: latest.clone(), outlet, remark: remark.clone() };
        Ok((report, Receivers { latest, statuses, ended, finished, remark }))
    }

    pub(crate) fn publish(&self, mut status: Status) {
        if let Some(remark) = &*self.remark.text.lock() {
            let separator = if status.notice.is_empty() { "" } else { "; " };
            status.notice = format!("{}{separator}{remark}", status.notice);
        }
        self.change(|latest| latest.status = status);
    }

    pub(crate) fn address(&self) -> Address {
        self.latest.lock().status.address.clone()
    }

    /// Returns the server ID (zero if it has none yet) and the term, for use as fields in log messages.
    pub(crate) fn server_and_term(&self) -> (u64, u64) {
        let status = &self.latest.lock().status;
        (status.server.map_or(0, |id| id.0), status.term.0)
    }

    /// Reports that the server has stopped serving. Only the first call has an effect, so that the original
    /// cause isn't overwritten.
    pub(crate) fn end(&self, reason: &ServerError) {
        if self.latest.lock().ended.is_none() {
            self.change(|latest| {
                mark_as_ended(&mut latest.status, reason);
                latest.ended = Some(reason.clone());
            });
        }
    }

    fn change(&self, change: impl FnOnce(&mut Latest)) {
        change(&mut self.latest.lock());
        match &self.outlet {
            ChannelWriter::Direct(channels) => channels.pass_on(),
            // If the channel is full, a wake-up is already pending, and the thread will see this change too.
            ChannelWriter::Thread(wake) => _ = wake.try_send(()),
        }
    }
}

impl Drop for Report {
    /// Reports a shutdown if no other reason was reported. This covers a runtime that shuts down and drops
    /// the server's tasks without running them again.
    fn drop(&mut self) {
        self.end(&ServerError::ShutDown);
    }
}

impl Receivers {
    pub(crate) fn status_reader(&self) -> impl Fn() -> Status + Send + Sync + use<> {
        let latest = self.latest.clone();
        move || latest.lock().status.clone()
    }

    /// Returns the latest status, even if the application is blocking the channel by borrowing an older one.
    pub(crate) fn status(&self) -> Status {
        self.latest.lock().status.clone()
    }
}

impl Channels {
    fn pass_on(&self) {
        let Latest { status, ended } = self.latest.lock().clone();
        // Send the status first, so that a caller who sees that the server stopped never reads an older
        // status.
        self.status.send_replace(status);
        if ended.is_some() {
            self.ended.send_replace(ended);
        }
    }
}

fn mark_as_ended(status: &mut Status, reason: &ServerError) {
    status.leader = None;
    status.votes = false;
    // After a disk failure or a removal, keep the engine's own notice, which explains the cause and the fix.
    let is_explained = match reason {
        ServerError::Storage(_) => status.role == "failed",
        ServerError::ShutDown => status.role == "removed",
        _ => false,
    };
    if !is_explained {
        status.role = "stopped".into();
        status.notice = format!("stopped: {reason}");
    }
}
