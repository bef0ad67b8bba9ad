//! Manages the connections of a server's or client's event loop. A managed connection is called a *link*, and
//! is identified by a number.
//!
//! Each link has a task that receives frames and passes them to the event loop in batches. Sending normally
//! needs no task, because [`Links::flush`] writes to each connection directly, once per batch. A task is
//! spawned only to finish a write that would block. A large flush can also *delegate* its writes to other
//! threads.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::{Future, poll_fn};
use std::mem;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::accepting::accept_all;
use crate::allowance::Allowances;
use crate::inbox::{Inbox, Notice, Queue, Report};
use crate::link::{Link, Outgoing, Task, finish, read};
use crate::reader::Reader;
use crate::waiting::Waiting;
use crate::{AcceptBacklog, Connection, DelegatedWrites, Listener, Transport, TransportError, busy};

/// The number of links that the event loop writes to in one flush before it delegates the rest to other
/// threads. This is also the maximum number of links in one [`DelegatedWrites`].
///
/// This many writes take much longer than waking a thread, so delegating them pays off.
const LINKS_PER_THREAD: usize = 64;
/// The maximum size of a delegated write.
///
/// Writes get larger when the other threads fall behind. The event loop then has to perform them itself,
/// which keeps it from filling memory with queued frames.
const DELEGATED_BYTES: usize = 16 << 10;
/// A byte budget for delegated writes, which is divided equally among all links if [`Links::serve_on`] is
/// used. A write that is larger than `DELEGATED_BYTES` can still be delegated if it fits in its link's share.
const ALL_DELEGATED_BYTES: usize = 16 << 20;
/// Even with [`Links::serve_on`], the event loop performs a flush itself if it has no more than this many
/// frames. Otherwise, a lone client would have to wait for another thread to wake up.
const OWN_FRAMES: usize = 4;

/// Limits and timeouts for the connections that [`Links`] manages.
#[derive(Clone, Debug)]
pub struct LinkLimits {
    /// The timeout for a connection attempt. It restarts after each wait that the transport reports with
    /// [`report_busy`](crate::report_busy).
    pub connect_timeout: Duration,
    /// How long a connection may take to deliver its remaining frames after you close it.
    pub linger: Duration,
    /// The maximum number of bytes that may be queued for a connection whose other end isn't reading. A
    /// connection that exceeds this limit is closed.
    pub queued_bytes: usize,
    /// The maximum number of connections. Additional incoming connections are dropped.
    pub links: usize,
}

impl Default for LinkLimits {
    fn default() -> Self {
        LinkLimits {
            connect_timeout: Duration::from_secs(10),
            linger: Duration::from_secs(1),
            queued_bytes: 32 << 20,
            links: 66_000,
        }
    }
}

/// An event on one of the connections that [`Links`] manages. The events of each connection arrive in order.
#[derive(Debug)]
pub enum LinkEvent {
    /// A connection attempt that was started by [`Links::dial`] succeeded.
    Dialed(u64),
    /// The listener accepted a connection. Pass the connection to [`Links::adopt`] to give it a number, or
    /// drop it.
    Accepted(Connection),
    /// One or more frames arrived on a connection.
    ///
    /// Unless the connection is [preferred](Links::prefer), an event contains at most 256 frames, and busy
    /// connections take turns.
    Frames(u64, Vec<Bytes>),
    /// A connection attempt failed, or a connection ended without a call to [`Links::close`]. This is the
    /// connection's last event.
    Closed(u64, TransportError),
}

/// Manages many connections, each identified by a number, for the event loop of a client or server.
///
/// A single task owns this value. That task must run on a tokio runtime that has the time driver enabled.
///
/// ```
/// use std::sync::Arc;
/// use atomix_transport::{LinkEvent, LinkLimits, Links, MemoryNetwork, Transport};
///
/// # tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
/// let network: Arc<dyn Transport> = Arc::new(MemoryNetwork::new());
/// let mut server = Links::new(network.clone(), LinkLimits::default());
/// server.serve(network.listen("here").await?);
/// let mut client = Links::new(network, LinkLimits::default());
/// client.dial(1, "here");
/// assert!(matches!(client.next().await, LinkEvent::Dialed(1)));
/// client.send(1, "hello".into());
/// client.flush();
/// let LinkEvent::Accepted(connection) = server.next().await else { panic!("a connection came in") };
/// server.adopt(7, connection);
/// assert!(matches!(server.next().await, LinkEvent::Frames(7, frames) if frames == ["hello"]));
/// # Ok::<(), atomix_transport::TransportError>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Links {
    transport: Arc<dyn Transport>,
    limits: LinkLimits,
    preferred: Queue,
    ordinary: Queue,
    links: BTreeMap<u64, Link>,
    preferred_links: BTreeSet<u64>,
    /// The links that the next [`Links::flush`] has to write to.
    unflushed: Vec<u64>,
    /// The most recent connection attempt that failed after reporting a busy server. It is kept until
    /// [`Links::busy_dials`] returns it.
    failed_busy_dial: Option<u64>,
    delegate: Option<Box<dyn FnMut(DelegatedWrites) + Send>>,
    /// The runtime that serves accepted connections, or `None` to use the event loop's runtime.
    serving: Option<Handle>,
    listening: Option<Task>,
    backlog: AcceptBacklog,
    certificate_expiry: Option<watch::Receiver<SystemTime>>,
    certificate_rejected: Option<watch::Receiver<bool>>,
    waiting: Waiting,
    allowances: Allowances,
    counters: Counters,
}

#[derive(Default)]
struct Counters {
    not_reading: u64,
    dropped: u64,
    sent: u64,
    received: u64,
}

impl Links {
    /// Creates a connection manager that uses `transport` and has no connections yet.
    #[must_use]
    pub fn new(transport: Arc<dyn Transport>, limits: LinkLimits) -> Self {
        Links {
            transport,
            limits,
            preferred: Queue::new(),
            ordinary: Queue::new(),
            links: BTreeMap::new(),
            preferred_links: BTreeSet::new(),
            unflushed: Vec::new(),
            failed_busy_dial: None,
            delegate: None,
            serving: None,
            listening: None,
            backlog: AcceptBacklog::default(),
            certificate_expiry: None,
            certificate_rejected: None,
            waiting: Waiting::default(),
            allowances: Allowances::default(),
            counters: Counters::default(),
        }
    }

    /// Limits the total number of bytes that are waiting to be sent because the other ends aren't reading.
    ///
    /// A write in progress counts in full. If the total exceeds the limit for 5 seconds, or exceeds four
    /// times the limit, the connections with the most waiting bytes are closed. Once this limit is set, a
    /// connection is also closed if a single write takes 60 seconds.
    ///
    /// Preferred connections aren't counted or closed under this limit. Only [`LinkLimits::queued_bytes`]
    /// applies to them.
    pub fn limit_waiting(&mut self, bytes: usize) {
        self.waiting.limit = Some(bytes);
    }

    /// Limits the number of bytes that each client may have in partially received frames.
    ///
    /// Accepted connections share one limit if they have the same authenticated name and come from the same
    /// host. The connection that exceeds the limit is closed. Preferred connections aren't counted.
    pub fn limit_incomplete(&mut self, bytes: usize) {
        self.allowances.limit = Some(bytes);
    }

    /// Offloads writes to other threads when a single flush covers more than 64 connections.
    ///
    /// The `delegate` function receives the writes and passes them to another thread. It must not block.
    /// Frames that are flushed while a delegated write is pending are delegated too.
    ///
    /// Large writes and writes to preferred connections are never delegated. Each connection's frames remain
    /// in order.
    pub fn delegate_writes(&mut self, delegate: impl FnMut(DelegatedWrites) + Send + 'static) {
        self.delegate = Some(Box::new(delegate));
    }

    /// Moves the work for accepted connections to `runtime`, which must be the runtime on which the listener
    /// was created.
    ///
    /// Tasks on that runtime accept connections and read from them. They also perform the writes, except for
    /// writes to preferred connections and flushes of only a few frames.
    #[doc(hidden)]
    pub fn serve_on(&mut self, runtime: Handle) {
        self.serving = Some(runtime.clone());
        self.delegate_writes(move |writes| drop(runtime.spawn(async { writes.run() })));
    }

    /// Returns the name and current value of each connection metric.
    ///
    /// Byte counts are the lengths of the frames, and don't include the transport's overhead.
    pub fn counters(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let expiry = self.certificate_expiry.as_ref().map(|end| end.borrow().duration_since(UNIX_EPOCH));
        let is_rejected = self.certificate_rejected.as_ref().map(|is_rejected| *is_rejected.borrow());
        [
            ("links_closed_not_reading_total", self.counters.not_reading),
            ("links_closed_incomplete_total", self.allowances.refusals()),
            ("connections_dropped_total", self.counters.dropped),
            ("sent_bytes_total", self.counters.sent),
            ("received_bytes_total", self.counters.received),
        ]
        .into_iter()
        .chain(expiry.map(|since| ("certificate_expiry_seconds", since.unwrap_or_default().as_secs())))
        .chain(is_rejected.map(|is_rejected| ("certificate_rejected", is_rejected.into())))
    }

    /// Returns `true` if the listener's certificate or its trusted CAs were replaced since the previous call.
    #[doc(hidden)]
    pub fn has_new_credentials(&mut self) -> bool {
        self.certificate_expiry.as_mut().is_some_and(|end| end.borrow_and_update().has_changed())
    }

    /// Starts accepting connections from `listener`. Each one is reported as a [`LinkEvent::Accepted`].
    pub fn serve(&mut self, listener: Box<dyn Listener>) {
        self.certificate_expiry = listener.certificate_expiry();
        self.certificate_rejected = listener.certificate_rejected();
        let accepting = accept_all(listener, self.ordinary.notifier.clone(), self.limits.links);
        self.listening = Some(Task::spawn_on(self.serving.as_ref(), self.backlog.scope(accepting)));
    }

    /// Returns the backlog that measures how long incoming connections wait, both in the listener and after
    /// they are accepted.
    #[doc(hidden)]
    #[must_use]
    pub fn backlog(&self) -> &AcceptBacklog {
        &self.backlog
    }

    /// Starts connecting to `address`, and assigns the number `link` to the connection.
    ///
    /// The outcome is reported as [`LinkEvent::Dialed`] or [`LinkEvent::Closed`]. You must use a new number
    /// for each connection.
    pub fn dial(&mut self, link: u64, address: &str) {
        let inbox = Inbox::new(link, &self.ordinary);
        let transport = self.transport.clone();
        let reporter = inbox.clone();
        let address = address.to_owned();
        let connect_timeout = self.limits.connect_timeout;
        let (reports, busy_until) = watch::channel(None);
        let task = Task::spawn(async move {
            let connected = match busy::within(connect_timeout, reports, transport.connect(&address)).await {
                Some(connected) => connected,
                None => Err(TransportError::Unreachable { address, reason: "timed out".into() }),
            };
            reporter.post(connected.map_or_else(Report::Ended, Report::Connected)).await;
        });
        self.remove(link);
        self.links.insert(link, Link::new(None, inbox, Outgoing::Dialing(busy_until), task));
    }

    /// Returns each connection attempt for which the transport called [`report_busy`](crate::report_busy)
    /// since you last called this method, along with the time that it still has to wait.
    ///
    /// A report doesn't wake any task, so the attempt may already have failed by the time you call this
    /// method. The most recent such attempt is included too.
    #[doc(hidden)]
    pub fn busy_dials(&mut self) -> impl Iterator<Item = (u64, Duration)> {
        let waiting = self.links.iter_mut().filter_map(|(link, entry)| {
            let Outgoing::Dialing(reports) = &mut entry.outgoing else { return None };
            let report = reports.borrow_and_update();
            let until = report.filter(|_| report.has_changed())?;
            Some((*link, until.saturating_duration_since(Instant::now())))
        });
        waiting.chain(self.failed_busy_dial.take().map(|link| (link, Duration::ZERO)))
    }

    /// Starts managing an accepted connection under the number `link`. You must use a new number for each
    /// connection.
    pub fn adopt(&mut self, link: u64, mut connection: Connection) {
        let inbox = Inbox::new(link, &self.ordinary);
        self.allowances.assign(&mut connection, &inbox);
        let (reader, reading) = Reader::new(read(connection.receiver, inbox.clone()));
        let task = Task::spawn_on(self.serving.as_ref(), reading);
        self.remove(link);
        let entry = Link::new(connection.peer, inbox, Outgoing::Idle(connection.sender), task);
        self.links.insert(link, Link { reader, ..entry });
    }

    /// Returns the authenticated name of a connection's other end, as found in [`Connection::peer`].
    ///
    /// Returns `None` if the connection isn't established, or if the transport doesn't authenticate the other
    /// end.
    #[must_use]
    pub fn peer(&self, link: u64) -> Option<&str> {
        self.links.get(&link)?.peer.as_deref()
    }

    /// Marks a connection as preferred, so that its events and writes are handled before those of other
    /// connections.
    ///
    /// The connection's own events remain in order. A server uses this method for its connections to other
    /// servers. Does nothing if the connection doesn't exist.
    pub fn prefer(&mut self, link: u64) {
        let Some(entry) = self.links.get_mut(&link).filter(|entry| !entry.preferred) else { return };
        entry.preferred = true;
        entry.inbox.prefer(&self.preferred);
        self.preferred_links.insert(link);
        self.waiting.set(link, entry, 0);
    }

    /// Reads from the preferred connections on the current thread, because their own tasks may be queued
    /// behind the tasks of other connections.
    #[doc(hidden)]
    pub fn read_preferred(&self) {
        for entry in self.preferred_links.iter().filter_map(|link| self.links.get(link)) {
            entry.reader.run();
        }
    }

    /// Exempts a connection from [`Links::limit_incomplete`].
    ///
    /// Use this method when the other end already applies that limit to each of its own clients. Does nothing
    /// if the connection doesn't exist.
    pub fn exempt(&mut self, link: u64) {
        if let Some(entry) = self.links.get(&link) {
            entry.inbox.exempt();
        }
    }

    /// Queues a frame to be written by the next [`Links::flush`]. Does nothing if the connection doesn't
    /// exist.
    pub fn send(&mut self, link: u64, frame: Bytes) {
        let Some(entry) = self.links.get_mut(&link) else { return };
        if !mem::replace(&mut entry.unflushed, true) {
            self.unflushed.push(link);
        }
        entry.queued += frame.len();
        entry.queue.push(frame);
    }

    /// Writes all queued frames, with one flush per connection. Preferred connections are written first.
    pub fn flush(&mut self) {
        if self.unflushed.is_empty() {
            return;
        }
        let mut unflushed = mem::take(&mut self.unflushed);
        unflushed.retain(|link| {
            let is_preferred = self.links.get(link).is_some_and(|entry| entry.preferred);
            if is_preferred {
                self.flush_one(*link);
            }
            !is_preferred
        });
        let frames = unflushed.iter().filter_map(|link| self.links.get(link)).map(|entry| entry.queue.len());
        let is_worth_a_thread = self.serving.is_some() && frames.sum::<usize>() > OWN_FRAMES;
        let own = if is_worth_a_thread { 0 } else { unflushed.len().min(LINKS_PER_THREAD) };
        let (own, others) = unflushed.split_at(own);
        self.flush_elsewhere(others);
        for link in own {
            self.flush_one(*link);
        }
        if self.unflushed.is_empty() {
            unflushed.clear();
            self.unflushed = unflushed;
        }
    }

    /// Closes a connection in the background after sending its queued frames. No more events are reported for
    /// the connection.
    pub fn close(&mut self, link: u64) {
        self.close_confirmed(link);
    }

    /// Closes a connection like [`Links::close`]. The returned task says whether the last frames arrived, which
    /// is uncertain if sending them failed or the other end didn't close in time.
    #[doc(hidden)]
    pub fn close_confirmed(&mut self, link: u64) -> Option<JoinHandle<bool>> {
        self.finish(link).map(tokio::spawn)
    }

    /// Stops accepting connections, and keeps the existing ones.
    pub fn stop_listening(&mut self) {
        self.listening = None;
    }

    /// Lets connections that are closed from now on take at least this long to send their queued frames.
    pub fn extend_linger(&mut self, linger: Duration) {
        self.limits.linger = self.limits.linger.max(linger);
    }

    /// Stops listening, and closes all connections after sending their queued frames.
    pub async fn close_all(&mut self) {
        self.listening = None;
        let links: Vec<u64> = self.links.keys().copied().collect();
        let finishing: Vec<_> = links.into_iter().filter_map(|link| self.close_confirmed(link)).collect();
        for task in finishing {
            let _ = task.await;
        }
    }

    /// Waits for the next event. Events from preferred connections are returned first.
    ///
    /// This method is cancel safe.
    pub async fn next(&mut self) -> LinkEvent {
        poll_fn(|context| {
            for preferred in [true, false] {
                if let Some(event) = self.next_of(preferred, |queue| queue.poll_next(context)) {
                    return Poll::Ready(event);
                }
            }
            // Handling the ordinary queue can add an event to the preferred one: a delegated write may have
            // failed on a link that has since become preferred.
            self.try_next_preferred().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Returns the next event without waiting, or `None` if no event is ready. Events from preferred
    /// connections are returned first.
    pub fn try_next(&mut self) -> Option<LinkEvent> {
        self.try_next_preferred().or_else(|| self.next_of(false, Queue::try_next))
    }

    /// Returns the next event from a preferred connection without waiting, or `None` if no such event is
    /// ready.
    pub fn try_next_preferred(&mut self) -> Option<LinkEvent> {
        self.next_of(true, Queue::try_next)
    }

    fn next_of(
        &mut self,
        preferred: bool,
        mut notice: impl FnMut(&mut Queue) -> Option<Notice>,
    ) -> Option<LinkEvent> {
        loop {
            let queue = self.queue(preferred);
            if let Some((link, error)) = queue.lost.pop_front() {
                return Some(LinkEvent::Closed(link, error));
            }
            match notice(queue)? {
                Notice::Link(link) => {
                    if let Some(event) = self.take(link, preferred) {
                        return Some(event);
                    }
                }
                // Collect the outcomes, and flush any frames that were queued behind these writes.
                Notice::Attempted(links) => self.flush_elsewhere(&links),
                Notice::Accepted(connection, _permit, _entry) if self.links.len() < self.limits.links => {
                    return Some(LinkEvent::Accepted(connection));
                }
                Notice::Accepted(..) => self.counters.dropped += 1,
            }
        }
    }

    fn queue(&mut self, preferred: bool) -> &mut Queue {
        if preferred { &mut self.preferred } else { &mut self.ordinary }
    }

    /// Handles a link's next report. Does nothing if the notice is stale because the link was closed or
    /// became preferred.
    fn take(&mut self, link: u64, preferred: bool) -> Option<LinkEvent> {
        let entry = self.links.get_mut(&link).filter(|entry| entry.preferred == preferred)?;
        match entry.inbox.take()? {
            Report::Connected(connection) => {
                entry.peer = connection.peer;
                entry.outgoing = Outgoing::Idle(connection.sender);
                let (reader, reading) = Reader::new(read(connection.receiver, entry.inbox.clone()));
                entry.reader = reader;
                entry.task = Task::spawn(reading);
                entry.unflushed = true;
                self.unflushed.push(link);
                return Some(LinkEvent::Dialed(link));
            }
            Report::Frames(frames) => {
                self.counters.received += frames.iter().map(|frame| frame.len() as u64).sum::<u64>();
                return Some(LinkEvent::Frames(link, frames));
            }
            Report::Ended(error) => self.lost(link, error),
            Report::Sent => self.sent(link),
            Report::Stalled if preferred => {}
            Report::Stalled => self.not_reading(link),
        }
        None
    }

    /// Flushes `links`, delegating their writes to other threads if delegation is enabled.
    fn flush_elsewhere(&mut self, links: &[u64]) {
        if self.delegate.is_none() {
            return links.iter().for_each(|link| self.flush_one(*link));
        }
        for share in links.chunks(LINKS_PER_THREAD) {
            let mut writes = DelegatedWrites::new(self.ordinary.notifier.clone());
            for link in share {
                self.flush_with(*link, Some(&mut writes));
            }
            if let Some(delegate) = self.delegate.as_mut().filter(|_| !writes.is_empty()) {
                delegate(writes);
            }
        }
    }

    fn flush_one(&mut self, link: u64) {
        self.flush_with(link, None);
    }

    /// Starts writing a link's queued frames unless a write is already in progress, and then enforces the
    /// limits on unsent bytes.
    ///
    /// If `delegated` is set and the write is eligible, it is added to that batch instead of being performed
    /// here.
    fn flush_with(&mut self, link: u64, delegated: Option<&mut DelegatedWrites>) {
        let share = if self.serving.is_some() { ALL_DELEGATED_BYTES / self.links.len().max(1) } else { 0 };
        let Some(entry) = self.links.get_mut(&link) else { return };
        entry.unflushed = false;
        if let Err(error) = entry.collect_delegated(self.waiting.limit.is_some()) {
            return self.lost(link, error);
        }
        match mem::replace(&mut entry.outgoing, Outgoing::Taken) {
            Outgoing::Idle(sender) if !entry.queue.is_empty() => {
                self.counters.sent += entry.queued as u64;
                let write = entry.begin(sender);
                let may_delegate = !entry.preferred && entry.writing <= share.max(DELEGATED_BYTES);
                if let Some(delegated) = delegated.filter(|_| may_delegate) {
                    entry.outgoing = Outgoing::Delegated(delegated.add(link, write));
                } else if let Err(error) = entry.follow_up(write.attempt(), self.waiting.limit.is_some()) {
                    return self.lost(link, error);
                }
            }
            outgoing => entry.outgoing = outgoing,
        }
        if entry.queued > self.limits.queued_bytes {
            return self.not_reading(link);
        }
        // Don't count a delegated write or the frames behind it. They are waiting for one of our threads, not
        // for the other end.
        let is_delegated = matches!(entry.outgoing, Outgoing::Delegated(_));
        self.waiting.set(link, entry, if is_delegated { 0 } else { entry.queued + entry.writing });
        while self.waiting.is_excessive() {
            let Some(&(_, largest)) = self.waiting.links.last() else { return };
            self.not_reading(largest);
        }
    }

    /// Takes the sender back from the task that finished a blocked write, and flushes the link again.
    fn sent(&mut self, link: u64) {
        let Some(entry) = self.links.get_mut(&link) else { return };
        let Outgoing::Sending(result, _) = &mut entry.outgoing else { return };
        match result.try_recv() {
            Ok(Ok((sender, _))) => {
                entry.outgoing = Outgoing::Idle(sender);
                entry.writing = 0;
                self.flush_one(link);
            }
            Ok(Err(error)) => self.lost(link, error),
            Err(_) => self.lost(link, TransportError::Lost("the sending task ended".into())),
        }
    }

    /// Drops a link because its other end isn't reading.
    fn not_reading(&mut self, link: u64) {
        let waiting = self.links.get(&link).map_or(0, |entry| entry.queued + entry.writing);
        let reason = format!(
            "the other end is not reading from the connection, and {waiting} bytes are waiting to be sent"
        );
        self.counters.not_reading += 1;
        self.lost(link, TransportError::Lost(reason));
    }

    /// Removes a link and queues its `Closed` event.
    fn lost(&mut self, link: u64, error: TransportError) {
        if let Some(entry) = self.remove(link) {
            if matches!(&entry.outgoing, Outgoing::Dialing(reports) if reports.borrow().is_some()) {
                self.failed_busy_dial = Some(link);
            }
            self.queue(entry.preferred).lost.push_back((link, error));
        }
    }

    fn remove(&mut self, link: u64) -> Option<Link> {
        let mut entry = self.links.remove(&link)?;
        self.preferred_links.remove(&link);
        self.waiting.set(link, &mut entry, 0);
        entry.inbox.close();
        Some(entry)
    }

    fn finish(&mut self, link: u64) -> Option<impl Future<Output = bool> + Send + use<>> {
        let closing = self.remove(link)?;
        self.counters.sent += closing.queued as u64;
        let linger = self.limits.linger;
        Some(async move { timeout(linger, finish(closing)).await.unwrap_or(false) })
    }
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links").field("links", &self.links.len()).finish_non_exhaustive()
    }
}
