//! The event loop. It waits for an event, takes all events that are ready, passes them to the engine, and carries out
//! the engine's outputs.
//!
//! Each batch costs one wake-up, one flush per connection and one job for the disk. Frames are sent before the disk
//! job starts, so that the disks of the other servers work at the same time.

use std::future::pending;
use std::time::Duration;

use atomix_engine::{Engine, Input, Notice, Origin, Output, Role};
use atomix_protocol::durable::REACH_UNKNOWN;
use atomix_protocol::status::Status;
use atomix_protocol::{LinkId, LocalTime};
use atomix_storage::StorageError;
use atomix_transport::{LinkEvent, Links};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use tracing::{debug, error, info, warn};

use crate::ServerError;
use crate::clock::now;
use crate::read_thread::ReadJob;
use crate::snapshot_thread::{SnapshotEpochs, WriteJob};
use crate::storage_thread::{Done, Job, Worker};

/// Most events that are taken before their outputs are carried out.
const EVENTS_PER_TURN: usize = 512;
/// Largest delay of the published status.
const STATUS_INTERVAL: Duration = Duration::from_millis(50);
/// How long a shutdown waits for the snapshot that the server must still take after a panic.
const SNAPSHOT_PATIENCE: Duration = Duration::from_secs(5);

/// The threads that work on the disk.
pub(crate) struct Disk {
    pub(crate) storage: Worker<Job>,
    pub(crate) writer: Worker<WriteJob>,
    pub(crate) reader: Worker<ReadJob>,
}

impl Disk {
    /// Lets all threads finish. The storage is closed afterwards.
    pub(crate) async fn close(self) {
        let closing = tokio::task::spawn_blocking(move || {
            self.writer.join();
            self.reader.join();
            self.storage.join();
        });
        let _ = closing.await;
    }
}

pub(crate) struct Driver {
    pub(crate) engine: Engine,
    pub(crate) links: Links,
    /// `None` after the disk has failed. The server never uses a failed disk again.
    pub(crate) disk: Option<Disk>,
    /// Ends when the threads of a failed disk have ended.
    pub(crate) closing: Option<JoinHandle<()>>,
    pub(crate) done: UnboundedReceiver<Done>,
    pub(crate) status: watch::Sender<Status>,
    pub(crate) epochs: SnapshotEpochs,
    /// Set as soon as the server stops serving: the reason.
    pub(crate) ended: watch::Sender<Option<ServerError>>,
    /// Time at which the status was last published.
    pub(crate) published: LocalTime,
}

/// An event that wakes the loop.
enum Event {
    Link(LinkEvent),
    Done(Done),
    ShutDown,
}

impl Driver {
    /// Runs until a shutdown or a fatal error. After a failure of the disk the loop continues, so that the server can
    /// still report its status.
    pub(crate) async fn run(mut self, mut stop: oneshot::Receiver<()>) -> ServerError {
        let (mut first, mut stopping) = (None, None);
        let ended = loop {
            let (at, deadline) = match self.turn(first) {
                Ok(next) => next,
                Err(error) => break error,
            };
            if stopping.is_some_and(|since| self.may_stop(since)) {
                break ServerError::ShutDown;
            }
            first = tokio::select! {
                event = self.links.next() => Some(Event::Link(event)),
                Some(done) = self.done.recv() => Some(Event::Done(done)),
                () = wait_until(at, deadline) => None,
                asked = &mut stop, if stopping.is_none() => match asked {
                    Ok(()) => {
                        stopping = Some(now());
                        Some(Event::ShutDown)
                    }
                    // The handle was dropped, so no caller waits for an orderly shutdown.
                    Err(_) => break ServerError::ShutDown,
                },
            };
        };
        self.publish(now());
        if ended != ServerError::ShutDown && self.disk.is_some() {
            self.status.send_modify(|status| status.notice = format!("stopped: {ended}"));
        }
        self.links.close_all().await;
        if let Some(disk) = self.disk {
            disk.close().await;
        }
        if let Some(closing) = self.closing {
            let _ = closing.await;
        }
        ended
    }

    /// Whether this server, which has been shutting down since `since`, has nothing left to do.
    fn may_stop(&mut self, since: LocalTime) -> bool {
        let owes = self.engine.owes_snapshot() && now().since(since) < SNAPSHOT_PATIENCE;
        self.disk.is_none() || !(owes || self.engine.is_handing_over())
    }

    /// Handles one batch of events and carries out its outputs. Returns the time, and the deadline at which the engine
    /// must run next.
    fn turn(&mut self, first: Option<Event>) -> Result<(LocalTime, Option<LocalTime>), ServerError> {
        let Driver { engine, links, done, disk, closing, ended, .. } = self;
        let (mut next, mut taken, mut failed) = (first, 0, None);
        let outputs = engine.turn(&now, &mut |engine| {
            if taken == EVENTS_PER_TURN || failed.is_some() {
                return None;
            }
            taken += 1;
            let event = next.take().or_else(|| match done.try_recv() {
                Ok(done) => Some(Event::Done(done)),
                Err(_) => links.try_next().map(Event::Link),
            })?;
            Some(match event {
                Event::Done(Ok(input)) => vec![input],
                Event::Done(Err(ServerError::Storage(error))) => lose_disk(disk, closing, ended, error),
                Event::Done(Err(error)) => {
                    failed = Some(error);
                    return None;
                }
                Event::ShutDown => vec![Input::HandOver],
                Event::Link(event) => read(engine, links, event),
            })
        });
        if let Some(error) = failed {
            return Err(error);
        }
        self.carry_out(outputs)?;
        let now = now();
        if now.since(self.published) >= STATUS_INTERVAL {
            self.publish(now);
        }
        Ok((now, self.engine.next_deadline()))
    }

    fn carry_out(&mut self, outputs: Vec<Output>) -> Result<(), ServerError> {
        let mut stopped = Ok(());
        let (mut jobs, mut notices, mut late) = (Vec::new(), Vec::new(), false);
        for output in outputs {
            let Some(output) = self.engine.in_time(output, &now) else {
                late = true;
                continue;
            };
            match output {
                Output::Dial(link, address) => self.links.dial(link.0, address.as_str()),
                Output::Send(link, frame) => self.links.send(link.0, frame),
                Output::Close(link) => self.links.close(link.0),
                Output::Notice(notice) => notices.push(notice),
                Output::Stop(reason) => stopped = Err(ServerError::MustStop(reason)),
                disk => jobs.push(disk),
            }
        }
        self.links.flush();
        for job in jobs {
            self.give(job);
        }
        if !notices.is_empty() {
            self.publish(now());
            let status = self.status.borrow();
            notices.iter().for_each(|notice| log(&status, notice));
        }
        if late {
            // The engine now requires a quorum round for these outputs, so this recursion ends.
            let outputs = self.engine.drain(now());
            stopped = stopped.and(self.carry_out(outputs));
        }
        stopped
    }

    /// Passes an output that needs the disk to the thread that handles it.
    fn give(&mut self, output: Output) {
        let Some(disk) = &self.disk else { return };
        match output {
            Output::Write(token, batch) => disk.storage.give(Job::Write(token, batch)),
            Output::Publish(meta) => disk.storage.give(Job::Publish(meta)),
            Output::Compact(through) => disk.storage.give(Job::Compact(through)),
            Output::TakeSnapshot(meta, source) => {
                disk.writer.give(WriteJob::Take(meta, source, self.epochs.current()));
            }
            Output::WriteChunk { meta, offset, data, done } => {
                self.epochs.next();
                disk.writer.give(WriteJob::Chunk { meta, offset, data, done });
            }
            Output::Fetch { to, from, through, bytes } => {
                disk.reader.give(ReadJob::Entries { to, from, through, bytes });
            }
            Output::ReadChunk { to, meta, offset, bytes } => {
                disk.reader.give(ReadJob::Chunk { to, meta, offset, bytes });
            }
            Output::ReadBackup { link, last, offset, bytes } => {
                disk.reader.give(ReadJob::Backup { link, last, offset, bytes });
            }
            Output::LoadSnapshot(meta) => disk.reader.give(ReadJob::Whole(meta)),
            Output::Restore(meta, restoring) => disk.reader.give(ReadJob::Restore(meta, restoring)),
            Output::Retire(retired) => disk.reader.give(ReadJob::Retire(retired)),
            Output::Dial(..)
            | Output::Send(..)
            | Output::Answer { .. }
            | Output::Close(_)
            | Output::Notice(_)
            | Output::Stop(_) => {
                unreachable!("the event loop handles this output itself: {output:?}")
            }
        }
    }

    fn publish(&mut self, now: LocalTime) {
        self.published = now;
        self.status.send_replace(self.engine.status(now));
    }
}

/// Stops using the disk after a failure, because its data can't be trusted any more. The engine lets another server
/// lead. The loop continues only to report the reason, in the log and to clients that request the status.
fn lose_disk(
    disk: &mut Option<Disk>,
    closing: &mut Option<JoinHandle<()>>,
    ended: &watch::Sender<Option<ServerError>>,
    error: StorageError,
) -> Vec<Input> {
    let Some(disk) = disk.take() else { return Vec::new() };
    *closing = Some(tokio::spawn(disk.close()));
    let failed = Input::DiskFailed(error.to_string());
    ended.send_replace(Some(ServerError::Storage(error)));
    vec![failed]
}

/// Translates an event of a link into inputs of the engine.
fn read(engine: &mut Engine, links: &mut Links, event: LinkEvent) -> Vec<Input> {
    match event {
        LinkEvent::Frames(link, frames) => {
            frames.into_iter().map(|frame| Input::Frame(LinkId(link), frame)).collect()
        }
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

async fn wait_until(now: LocalTime, deadline: Option<LocalTime>) {
    match deadline {
        Some(deadline) => sleep_until(Instant::now() + deadline.since(now)).await,
        None => pending().await,
    }
}

fn log(status: &Status, notice: &Notice) {
    let (server, term) = (status.server.map_or(0, |id| id.0), status.term.0);
    match notice {
        Notice::Role { role, term, leader } => {
            let leader = leader.map_or(0, |id| id.0);
            if matches!(role, Role::Leader | Role::Follower) {
                info!(server, term = term.0, role = role.as_str(), leader, "role changed");
            } else {
                debug!(server, term = term.0, role = role.as_str(), leader, "role changed");
            }
        }
        Notice::Differs { path, index, servers, stopped } => {
            let servers = servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            let index = index.0;
            if *stopped {
                warn!(
                    server,
                    term,
                    path,
                    index,
                    "servers have different copies of this resource, so the resource stops"
                );
            } else {
                warn!(
                    server,
                    term,
                    path,
                    index,
                    servers,
                    "servers have different copies of this resource; the servers named here replace theirs with the majority's copy"
                );
            }
        }
        Notice::Stopped { path, reason } => warn!(server, term, path, "{reason}"),
        Notice::Odd => {
            warn!(
                server,
                term,
                "this server's state differs from that of the others; it replaces its state with the leader's"
            )
        }
        Notice::Refused { link, detail } => debug!(server, term, %link, detail, "a connection was refused"),
        Notice::Denied { client, host, denial } => {
            info!(server, term, client, host, "a client was refused: {denial}")
        }
        Notice::Expired(session) => info!(server, term, session = session.0, "session expired"),
        Notice::SnapshotInstalled(index) => info!(server, term, index = index.0, "snapshot installed"),
        Notice::SnapshotTaken(index) => info!(server, term, index = index.0, "snapshot taken"),
        other => log_membership(server, term, other),
    }
}

/// Logs a notice about the members of the cluster.
fn log_membership(server: u64, term: u64, notice: &Notice) {
    match notice {
        Notice::Member { cluster, server } => {
            info!(server = server.0, %cluster, "this server is a member of the cluster")
        }
        Notice::Joiner { cluster, asks: true } => {
            info!(%cluster, "joining the cluster; this server has no vote yet")
        }
        Notice::Joiner { cluster, asks: false } => {
            warn!(%cluster, "the listed servers form a cluster in which this data directory is no member, so this server has no vote; to add it to that cluster, start it with `--join`");
        }
        Notice::WishNotRepeated => {
            warn!(
                server,
                term,
                "this server has a lower role than its options request; an operator may have demoted it, so it does not request a promotion: promote it if needed"
            );
        }
        Notice::Configuration { index, members, joint } => {
            info!(server, term, index = index.0, members, joint, "configuration committed");
        }
        Notice::Moved { server: member, address } => {
            info!(server, term, member = member.0, %address, "a member has a new address; the leader adds it to the configuration")
        }
        Notice::Joining { address, index } => {
            info!(server, term, %address, index = index.0, "a server is joining the cluster")
        }
        Notice::Removed { configuration } => {
            warn!(
                server,
                term,
                index = configuration.0,
                "this server was removed from the cluster and has no vote; to return, it must join with an empty data directory"
            );
        }
        Notice::BootstrapDiffers => {
            warn!(
                server,
                term, "the servers listed at the start differ from the current configuration, which applies"
            )
        }
        other => log_disk(server, term, other),
    }
}

/// Logs a notice about the disk.
fn log_disk(server: u64, term: u64, notice: &Notice) {
    match notice {
        Notice::Damaged { damage, abstains_until: Some(until) } => {
            let damage = damage.join("; ");
            let until = match *until {
                REACH_UNKNOWN => "the end of the leader's log".to_owned(),
                until => until.to_string(),
            };
            warn!(
                server,
                term,
                damage,
                until,
                "part of the log is damaged; this server does not vote until a leader has sent the lost entries again"
            );
        }
        Notice::Damaged { damage, abstains_until: None } => {
            warn!(server, term, damage = damage.join("; "), "a file is damaged, but no data is lost")
        }
        Notice::Repaired(index) => {
            info!(server, term, index = index.0, "the damaged log is repaired; this server votes again")
        }
        Notice::Forgetful { server: follower, address } => {
            warn!(
                server,
                term,
                follower = follower.0,
                %address,
                "a member lacks entries that it had acknowledged, although no file is damaged there; if its data directory was replaced by an older copy, start it with an empty directory and `--join`"
            );
        }
        Notice::Full(true) => {
            warn!(
                server,
                term,
                "the disk is full except for the reserve, so this server accepts no commands: free some space"
            );
        }
        Notice::Full(false) => info!(server, term, "the disk has free space again"),
        Notice::Failed { why, told } => {
            let successor = told.map_or(0, |id| id.0);
            error!(
                server,
                term,
                successor,
                "the disk failed: {why}; this server stopped serving and only reports its status: repair the disk, then restart the server"
            );
        }
        other => error!(server, term, notice = ?other, "a notice without a log message"),
    }
}
