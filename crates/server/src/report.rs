//! What a server reports to its process: its status, and why it has ended.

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

/// The sending side of a server's status and of its end. The event loop shares it with the code that
/// supervises the loop.
///
/// Receivers keep the last status for ever. So each end goes through [`Report::end`], also one after which no
/// code of the loop runs.
pub(crate) struct Report {
    latest: Arc<Mutex<Latest>>,
    outlet: ChannelWriter,
    remark: Remark,
}

/// The receiving side.
pub(crate) struct Receivers {
    latest: Arc<Mutex<Latest>>,
    pub(crate) statuses: watch::Receiver<Status>,
    /// Why the server has stopped serving, once it has.
    pub(crate) ended: watch::Receiver<Option<ServerError>>,
    /// Completes when the report is dropped, and the other channels have closed.
    pub(crate) finished: oneshot::Receiver<()>,
    pub(crate) remark: Remark,
}

/// What the program adds to the reports of its server.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Remark {
    text: Arc<Mutex<Option<String>>>,
    gauges: Arc<Mutex<BTreeMap<&'static str, u64>>>,
}

impl Remark {
    /// Sets or removes a text for the notice of each status in this process.
    pub fn set(&self, text: Option<String>) {
        *self.text.lock() = text;
    }

    /// Sets a gauge that `atomix doctor` gets with the server's own. It is no metric.
    pub fn set_gauge(&self, name: &'static str, value: u64) {
        self.gauges.lock().insert(name, value);
    }
}

#[derive(Clone)]
struct Latest {
    status: Status,
    ended: Option<ServerError>,
}

/// Who writes to the channels. A write waits while the program borrows a status.
enum ChannelWriter {
    /// The loop itself. It shares a runtime with the program anyway.
    Direct(Channels),
    /// A thread, which can wait without harm. It ends after the last message.
    Thread(Sender<()>),
}

/// The fields are dropped in this order.
struct Channels {
    latest: Arc<Mutex<Latest>>,
    status: watch::Sender<Status>,
    ended: watch::Sender<Option<ServerError>>,
    _finished: oneshot::Sender<()>,
}

impl Report {
    /// Returns the gauges that the program has set.
    pub(crate) fn application_gauges(&self) -> BTreeMap<&'static str, u64> {
        self.remark.gauges.lock().clone()
    }

    /// Creates both sides. With a `host`, one of its threads writes to the channels.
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

    /// Returns the fields of a line in the log.
    pub(crate) fn server_and_term(&self) -> (u64, u64) {
        let status = &self.latest.lock().status;
        (status.server.map_or(0, |id| id.0), status.term.0)
    }

    /// Reports that the server has stopped serving. Only the first call has an effect, because it has the
    /// cause.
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
            // If a message waits already, the thread sees this change too.
            ChannelWriter::Thread(wake) => _ = wake.try_send(()),
        }
    }
}

impl Drop for Report {
    /// A runtime that shuts down drops the server's tasks, and does not run them again.
    fn drop(&mut self) {
        self.end(&ServerError::ShutDown);
    }
}

impl Receivers {
    pub(crate) fn status_reader(&self) -> impl Fn() -> Status + Send + Sync + use<> {
        let latest = self.latest.clone();
        move || latest.lock().status.clone()
    }

    /// Returns the latest status, also while the program borrows an earlier one from the channel.
    pub(crate) fn status(&self) -> Status {
        self.latest.lock().status.clone()
    }
}

impl Channels {
    fn pass_on(&self) {
        let Latest { status, ended } = self.latest.lock().clone();
        // The status comes first, so that a caller which learns of the end never reads a status from before.
        self.status.send_replace(status);
        if ended.is_some() {
            self.ended.send_replace(ended);
        }
    }
}

fn mark_as_ended(status: &mut Status, reason: &ServerError) {
    status.leader = None;
    status.votes = false;
    // The engine's own notice about a failed disk or a removal names the cause and the remedy.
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
