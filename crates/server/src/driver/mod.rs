//! The server's event loop, which moves inputs and outputs between the engine, the network and the disk.
//!
//! One iteration of the loop passes the events that are ready to the engine, runs the calls
//! that are due, and carries out the engine's outputs. A *call* applies a log entry or answers a query, and
//! the engine *lends* its state to the call for that time. A *link* is a connection. The `running` module
//! decides which threads run the iterations and the calls.
//!
//! Each iteration costs one wake-up, one flush per connection and at most one log write. Frames are sent
//! before the write starts, so that the followers' disks work in parallel with the leader's.

mod waiting;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use atomix_engine::{Engine, Input, LinkUse, Notice, Origin, Output, Returned, StateMachineCall, StopReason};
use atomix_host::Host;
use atomix_protocol::{LinkId, LocalTime};
use atomix_storage::StorageError;
use atomix_transport::{BacklogEntry, Gated, LinkEvent, Links};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Sleep;
use tracing::debug;

use crate::ServerError;
use crate::iteration_budget::{Event, IterationBudget};
use crate::local_reads::LocalReads;
use crate::meters::Meters;
use crate::notices::NoticeLog;
use crate::rejoining::Rejoining;
use crate::report::Report;
use crate::snapshot_thread::{SnapshotEpochs, WriteJob};
use crate::spans::Spans;
use crate::storage_thread::Job;
use crate::worker::{Done, Worker};

/// The maximum delay before the server publishes a status change that an event loop iteration caused.
const STATUS_INTERVAL: Duration = Duration::from_millis(50);
/// How often an idle server publishes its status. Some counters, such as the number of dropped connections,
/// change without an event that would wake the loop.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between direct reads from the connections to other servers. The event loop reads from
/// these connections itself because their reader tasks could be queued behind the tasks of many clients.
const READ_INTERVAL: Duration = Duration::from_millis(5);
/// How long a shutdown waits for the server to take a snapshot that is still needed because of a panic or
/// corruption.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the disk can go without a write before the server tests it with a probe (D8).
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The worker threads that access the storage.
pub(crate) struct Disk {
    pub(crate) storage: Worker<Job>,
    pub(crate) writer: Worker<WriteJob>,
    pub(crate) reader: Worker<Output>,
}

impl Disk {
    /// Waits for all threads to finish their queued jobs, which closes the storage.
    pub(crate) async fn close(self) {
        self.writer.join().await;
        self.reader.join().await;
        self.storage.join().await;
    }
}

/// The engine, together with everything that the event loop needs to perform I/O for it.
pub(crate) struct Driver {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) engine: Engine,
    pub(crate) links: Links,
    /// `None` after the disk has failed. The server never uses a failed disk again.
    pub(crate) disk: Option<Disk>,
    /// After a disk failure, the task that waits for the disk's threads to exit.
    pub(crate) closing: Option<JoinHandle<()>>,
    /// Receives the results of the disk threads, as well as new seed addresses and limits.
    pub(crate) done: Gated<UnboundedReceiver<Done>>,
    pub(crate) report: Arc<Report>,
    pub(crate) epochs: SnapshotEpochs,
    /// When the status was last published.
    pub(crate) published: LocalTime,
    pub(crate) meters: Meters,
    pub(crate) spans: Spans,
    pub(crate) notices: NoticeLog,
    pub(crate) local_reads: LocalReads,
    pub(crate) loop_state: LoopState,
    /// What the server needs to rejoin the cluster. `None` if the server has no seeds, or if its state
    /// machine can't create an empty instance of itself.
    pub(crate) rejoining: Option<Rejoining>,
}

/// The state that the event loop keeps between iterations.
pub(crate) struct LoopState {
    /// Receives the engine input that starts a graceful shutdown.
    stop: Gated<oneshot::Receiver<Input>>,
    /// The reason that the loop will report when the graceful shutdown is complete.
    outcome: ServerError,
    /// When the graceful shutdown started.
    stopping: Option<LocalTime>,
    /// Completes when the storage has finished its last check for corruption before the shutdown.
    final_corruption_check: Option<oneshot::Receiver<()>>,
    /// The event that woke the loop, which the next iteration handles first.
    first: Option<Event>,
    /// Whether the last iteration used up its budget, in which case more events may be waiting.
    is_full: bool,
    /// Set while events are left over because the last iteration used up its budget, so that their waiting
    /// time counts as backlog. The leader uses the backlog to give sessions more time when many clients
    /// reconnect at once (S7).
    left_events: Option<BacklogEntry>,
    /// When the current iteration started.
    begun: LocalTime,
    /// When the loop last read directly from its connections to other servers.
    members_read: LocalTime,
    /// When the next iteration must start, even if no event arrives.
    due: LocalTime,
    /// The timer for `due`. It is created on first use, because a timer belongs to the runtime that creates
    /// it.
    alarm: Option<Gated<Pin<Box<Sleep>>>>,
}

impl LoopState {
    pub(crate) fn new(stop: oneshot::Receiver<Input>) -> Self {
        let (begun, due) = (LocalTime::ZERO, LocalTime::ZERO);
        LoopState {
            stop: Gated::new(stop),
            outcome: ServerError::ShutDown,
            stopping: None,
            final_corruption_check: None,
            first: None,
            is_full: false,
            left_events: None,
            begun,
            members_read: LocalTime::ZERO,
            due,
            alarm: None,
        }
    }
}

/// The steps of an iteration. An `Err` from any step stops the loop, and contains the reason. A disk failure
/// doesn't stop the loop, so that the server can still report its status.
impl Driver {
    /// Keeps the event loop running while a slow state machine call has borrowed the state. Returns only if
    /// the loop stops.
    ///
    /// This method is cancel safe. The caller cancels it when the call returns.
    pub(crate) async fn run_during_call(&mut self) -> ServerError {
        loop {
            if let Err(reason) = self.begin_iteration().and_then(|()| self.end_iteration()) {
                return reason;
            }
            if let Err(reason) = self.wait().await {
                return reason;
            }
        }
    }

    pub(crate) fn next_call(&mut self) -> Option<StateMachineCall> {
        self.engine.next_call(&|| self.host.now())
    }

    pub(crate) fn finish_call(&mut self, returned: Returned) {
        self.engine.finish_call(&|| self.host.now(), returned);
    }

    /// Reports why the loop stopped, and closes the connections and the storage.
    pub(crate) async fn close(mut self, reason: &ServerError) {
        self.publish(self.host.now());
        if let Some(contradiction) = self.engine.contradiction() {
            self.seal(&contradiction).await;
        }
        // Closing the storage can take a long time, so update the status and the metrics first.
        self.meters.on_end();
        self.report.end(reason);
        self.links.close_all().await;
        if let Some(disk) = self.disk {
            disk.close().await;
        }
        if let Some(closing) = self.closing {
            let _ = closing.await;
        }
    }

    /// Asks the storage to check for missing or corrupt files while the server can still replace them from
    /// memory (D11). The receiver completes after the storage has reported what it found.
    fn find_corruption(&self) -> Option<oneshot::Receiver<()>> {
        let (sender, receiver) = oneshot::channel();
        self.disk.as_ref()?.storage.submit(Job::FindCorruption(sender));
        Some(receiver)
    }

    /// Returns whether the graceful shutdown that started at `since` has nothing left to wait for.
    fn may_stop(&mut self, since: LocalTime, checks_corruption: bool) -> bool {
        let owes = (checks_corruption || self.engine.owes_snapshot())
            && self.host.now().since(since) < SNAPSHOT_TIMEOUT;
        let is_busy = owes || self.engine.is_handing_over();
        self.disk.is_none() || !is_busy
    }

    /// Starts an iteration of the event loop by passing one batch of events to the engine. The caller should
    /// then run any state machine calls that are due.
    pub(crate) fn begin_iteration(&mut self) -> Result<(), ServerError> {
        let Driver { host, engine, links, done, disk, closing, meters, spans, loop_state, .. } = self;
        loop_state.begun = host.now();
        engine.note_backlog(links.backlog().take());
        if links.has_new_credentials() {
            engine.step(loop_state.begun, Input::NewCredentials);
        }
        if loop_state.begun.since(loop_state.members_read) >= READ_INTERVAL {
            loop_state.members_read = loop_state.begun;
            links.read_preferred();
        }
        let mut budget = IterationBudget::new(loop_state.first.take());
        let mut failed = None;
        let mut disk_error = None;
        engine.take_inputs(&|| host.now(), &mut |engine| {
            let inputs = match budget.next(&**host, engine, links, done.get_mut())? {
                Event::Done(Ok(input)) => {
                    meters.on_done(&input, &**host);
                    if let Input::Limits(limits) = &input {
                        crate::server::limit_incomplete(links, limits);
                    }
                    vec![input]
                }
                Event::Done(Err(ServerError::Storage(error))) => {
                    let inputs = lose_disk(disk, closing, &error);
                    disk_error.get_or_insert(error);
                    inputs
                }
                Event::Done(Err(error)) => {
                    failed = Some(error);
                    return None;
                }
                Event::ShutDown(input) => vec![input],
                Event::Link(event) => read(engine, links, event),
            };
            spans.on_inputs(&inputs);
            Some(inputs)
        });
        loop_state.is_full = budget.is_full;
        loop_state.left_events = budget.is_full.then(|| links.backlog().enter());
        if let Some(error) = disk_error {
            self.publish(self.host.now());
            self.report.end(&ServerError::Storage(error));
        }
        failed.map_or(Ok(()), Err)
    }

    /// Carries out the outputs that the iteration's events and calls produced, and schedules the next
    /// iteration.
    pub(crate) fn end_iteration(&mut self) -> Result<(), ServerError> {
        let outputs = self.engine.drain(self.host.now());
        self.carry_out(outputs)?;
        self.local_reads.serve(&self.engine);
        let now = self.host.now();
        self.meters.iteration.record(now.since(self.loop_state.begun));
        let mut due = self.published + STATUS_INTERVAL;
        if now >= due {
            self.publish(now);
            due = now + IDLE_INTERVAL;
        }
        self.loop_state.due = self.engine.next_deadline().map_or(due, |deadline| deadline.min(due));
        let LoopState { stopping, ref final_corruption_check, .. } = self.loop_state;
        let checks_corruption = final_corruption_check.is_some();
        let may_stop = stopping.is_some_and(|since| self.may_stop(since, checks_corruption));
        if may_stop { Err(self.loop_state.outcome.clone()) } else { Ok(()) }
    }

    fn carry_out(&mut self, outputs: Vec<Output>) -> Result<(), ServerError> {
        self.spans.on_outputs(&outputs);
        let mut stopped = Ok(());
        let mut jobs = Vec::new();
        let mut notices = Vec::new();
        let mut late = false;
        for output in outputs {
            // If a read relied on the leader's lease and the lease has expired in the meantime, drop the
            // response.
            let Some(output) = self.engine.in_time(output, &|| self.host.now()) else {
                late = true;
                continue;
            };
            match output {
                Output::Dial(link, address) => {
                    self.links.dial(link.0, address.as_str());
                    // Give outgoing connections priority, because they lead to other servers. The exception
                    // is a connection that only relays a client's frames.
                    if self.engine.link_use(link) != LinkUse::Relaying {
                        self.links.prefer(link.0);
                    }
                }
                Output::Send(link, frame) => self.links.send(link.0, frame),
                Output::Close(link) => self.links.close(link.0),
                Output::Notice(notice) => notices.push(notice),
                // If the leader is missing entries that this server knows to be committed, that overrides any
                // other reason to stop. This server may have the last copy of those entries, so it must not
                // set its data aside to rejoin (R9).
                Output::Stop(_) if let Some(reason) = self.engine.contradiction() => {
                    stopped = Err(ServerError::MustStop(reason))
                }
                // If the server is shutting down anyway, it can rejoin the next time it starts.
                Output::Stop(StopReason::MustJoinAgain) if self.loop_state.stopping.is_some() => {
                    stopped = Err(ServerError::ShutDown)
                }
                Output::Stop(StopReason::MustJoinAgain) if let Some(rejoining) = &mut self.rejoining => {
                    rejoining.is_due = true
                }
                Output::Stop(reason) => stopped = Err(ServerError::MustStop(reason)),
                disk => jobs.push(disk),
            }
        }
        self.links.flush();
        for job in jobs {
            self.submit(job);
        }
        self.announce(&notices);
        if late {
            // The engine retries the reads whose lease expired. This recursion terminates, because the
            // retries use a round of heartbeats instead of the lease.
            let outputs = self.engine.drain(self.host.now());
            stopped = stopped.and(self.carry_out(outputs));
        }
        stopped
    }

    /// Records the engine's notices in the metrics and the log, and publishes the status that they may have
    /// changed.
    fn announce(&mut self, notices: &[Notice]) {
        for notice in notices {
            self.meters.on_notice(notice);
            if matches!(notice, Notice::Leaving { has_left: false, is_last: false }) {
                self.loop_state.outcome = ServerError::StillMember;
            }
        }
        // Don't publish the status just because a request was rejected. Publishing has a cost, and any client
        // can cause as many rejections as it likes.
        if notices.iter().any(|notice| !matches!(notice, Notice::Denied { .. } | Notice::Refused { .. })) {
            self.publish(self.host.now());
        }
        for notice in notices {
            self.notices.write(self.host.now(), self.report.server_and_term(), notice);
        }
    }

    /// Passes an output that needs the disk to the thread that handles it.
    fn submit(&mut self, output: Output) {
        let Some(disk) = &self.disk else { return };
        match output {
            Output::Write(token, batch) => disk.storage.submit(Job::Write(token, batch)),
            Output::Probe => disk.storage.submit(Job::Probe),
            Output::Publish(meta) => disk.storage.submit(Job::Publish(meta)),
            Output::Compact(through) => disk.storage.submit(Job::Compact(through)),
            Output::Space(task) => disk.storage.submit(Job::Space(task)),
            Output::BeginRepair => disk.storage.submit(Job::BeginRepair),
            Output::FinishRepair => disk.storage.submit(Job::FinishRepair),
            Output::AcknowledgeCopy => disk.storage.submit(Job::AcknowledgeCopy),
            Output::TakeSnapshot(meta, source) => {
                self.meters.snapshot_begun = self.host.now();
                disk.writer.submit(WriteJob::Take(meta, source, self.epochs.current()));
            }
            Output::WriteChunk { meta, offset, data, done } => {
                // Cancel any local snapshot that is queued or being written, because the leader's snapshot
                // supersedes it.
                self.epochs.next();
                disk.writer.submit(WriteJob::Chunk { meta, offset, data, done });
            }
            Output::Fetch { .. }
            | Output::ReadChunk { .. }
            | Output::ReadBackup { .. }
            | Output::LoadSnapshot(_)
            | Output::Restore(..)
            | Output::Scrub(_)
            | Output::Measure(_)
            | Output::Checksums(_)
            | Output::EncodeBackup(..)
            | Output::Retire(_)
            | Output::ReleaseMemory => disk.reader.submit(output),
            Output::Dial(..)
            | Output::Send(..)
            | Output::Answer { .. }
            | Output::Close(_)
            | Output::Notice(_)
            | Output::Stop(_) => unreachable!("the event loop handles this output itself: {output:?}"),
        }
    }

    /// Publishes the status and the metrics.
    // `cargo xtask instructions` finds this function by its name.
    #[inline(never)]
    pub(crate) fn publish(&mut self, now: LocalTime) {
        self.published = now;
        let of_program = self.report.application_gauges();
        let counters = self.links.counters().chain(self.meters.counters()).chain(of_program.clone());
        self.engine.set_driver_counters(counters.map(|(name, value)| (name.into(), value)).collect());
        let status = self.engine.status(now);
        self.notices.follow_voters(&self.engine);
        if self.rejoining.is_some() {
            self.notices.follow_wait(now, &status);
        }
        let mut named = self.engine.named_counters();
        named.retain(|(name, _)| !of_program.contains_key(&**name));
        self.meters.publish(&status, named);
        self.meters.queues.publish(&self.engine, now);
        self.report.publish(status);
    }
}

/// Stops using the disk after a failure, because its contents can no longer be trusted (D5).
///
/// Returns the input that tells the engine, which then gives up any leadership. The loop keeps running only
/// to report the cause, in the log and to clients that request the status.
fn lose_disk(
    disk: &mut Option<Disk>,
    closing: &mut Option<JoinHandle<()>>,
    error: &StorageError,
) -> Vec<Input> {
    let Some(disk) = disk.take() else { return Vec::new() };
    *closing = Some(tokio::spawn(disk.close()));
    vec![Input::DiskFailed(error.to_string())]
}

/// Translates a connection event into inputs for the engine.
fn read(engine: &mut Engine, links: &mut Links, event: LinkEvent) -> Vec<Input> {
    match event {
        LinkEvent::Frames(link, frames) => vec![Input::Frames(LinkId(link), frames)],
        LinkEvent::Dialed(link) => vec![
            Input::Dialed(LinkId(link)),
            Input::Identified(LinkId(link), Origin::new(links.peer(link), "")),
        ],
        LinkEvent::Closed(link, error) => {
            debug!(link, %error, "link closed");
            vec![Input::Closed(LinkId(link))]
        }
        LinkEvent::Accepted(connection) => {
            let link = engine.accept();
            debug!(%link, remote = connection.remote, "connected");
            let origin = Origin::new(connection.peer.as_deref(), &connection.remote);
            links.adopt(link.0, connection);
            vec![Input::Accepted(link), Input::Identified(link, origin)]
        }
    }
}
