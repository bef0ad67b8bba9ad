//! The simulated kernel's sockets and listeners, on which both the Atomix transport and `Stream` are built.
//!
//! A socket carries its data in chunks called *pieces*, and preserves the boundaries between them.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;

use super::{Body, Packet, contains};
use crate::shared::{Event, ProcessId, SECOND, State, Time, state};

/// The size of the send window. Once this many bytes are unread, the sender has to wait for the receiver.
pub(super) const WINDOW: usize = 256 << 10;
/// The network's bandwidth in bytes per microsecond, which equals one gigabit per second.
const BANDWIDTH: usize = 125;
/// The time after which TCP keep-alive probes an idle connection.
const KEEP_ALIVE: Time = 30 * SECOND;
/// The lowest port that is assigned to a listener that binds to port zero.
const FIRST_FREE_PORT: u16 = 49_152;

pub(super) struct Socket {
    pid: ProcessId,
    phase: Phase,
    /// The chunks of data that have arrived but that the process hasn't read yet.
    inbox: VecDeque<Bytes>,
    /// Whether the peer has finished sending.
    has_end: bool,
    /// Whether this end has finished sending.
    is_shut: bool,
    /// The number of bytes that this end has sent and the peer's process hasn't read yet.
    unread: usize,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// The arrival time of the last segment that this end sent. Later segments never arrive before it.
    last: Time,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Connecting,
    Open,
    /// The connection is broken, so the process gets errors when it uses the socket.
    Reset,
    /// No process owns the socket. The kernel responds to incoming data with a reset.
    Closed,
}

pub(crate) enum Segment {
    Open { port: u16 },
    Accept,
    Data(Vec<Bytes>),
    End,
    Reset,
}

/// The connections that are waiting for a listener to accept them.
pub(super) struct Backlog {
    pid: ProcessId,
    sockets: VecDeque<usize>,
    acceptor: Option<Waker>,
}

impl Socket {
    fn new(pid: ProcessId, phase: Phase) -> Self {
        let inbox = VecDeque::new();
        Socket {
            pid,
            phase,
            inbox,
            has_end: false,
            is_shut: false,
            unread: 0,
            reader: None,
            writer: None,
            last: 0,
        }
    }

    fn wake(&mut self) {
        for waker in [self.reader.take(), self.writer.take()].into_iter().flatten() {
            waker.wake();
        }
    }
}

impl State {
    /// Sends a segment. `leaves` is the time when the segment leaves the sender's machine.
    fn send_at(&mut self, leaves: Time, socket: usize, segment: Segment) {
        let [from, to] = [socket, socket ^ 1].map(|end| self.network.sockets[end].pid.machine);
        let bytes =
            if let Segment::Data(pieces) = &segment { pieces.iter().map(Bytes::len).sum() } else { 0 };
        let earliest = leaves + self.latency(from);
        let sender = &mut self.network.sockets[socket];
        sender.unread += bytes;
        sender.last = sender.last.max(earliest) + (bytes / BANDWIDTH) as Time;
        let arrives = sender.last;
        self.plan(arrives, Event::Packet(Packet { from, to, body: Body::Segment(socket ^ 1, segment) }));
    }

    fn send(&mut self, socket: usize, segment: Segment) {
        self.send_at(self.now, socket, segment);
    }

    pub(crate) fn arrive(&mut self, socket: usize, segment: Segment) {
        self.note(socket as u64, &[]);
        if let Segment::Data(pieces) = &segment {
            for piece in pieces {
                self.note(1, piece);
            }
        }
        let end = &mut self.network.sockets[socket];
        match (segment, end.phase) {
            (Segment::Open { port }, _) => return self.accept(socket, port),
            (Segment::Accept, Phase::Connecting) => end.phase = Phase::Open,
            (Segment::Data(pieces), Phase::Open) => end.inbox.extend(pieces),
            (Segment::End, Phase::Open) => end.has_end = true,
            (Segment::Reset, Phase::Connecting | Phase::Open) => end.phase = Phase::Reset,
            (Segment::Reset | Segment::End, _) => return,
            (Segment::Accept | Segment::Data(_), _) => return self.send(socket, Segment::Reset),
        }
        end.wake();
    }

    fn accept(&mut self, socket: usize, port: u16) {
        let end = &mut self.network.sockets[socket];
        let Some(backlog) = self.network.listeners.get_mut(&(end.pid.machine, port)) else {
            return self.send(socket, Segment::Reset);
        };
        *end = Socket::new(backlog.pid, Phase::Open);
        backlog.sockets.push_back(socket);
        if let Some(acceptor) = backlog.acceptor.take() {
            acceptor.wake();
        }
        self.send(socket, Segment::Accept);
    }

    /// Closes a socket. As with TCP, the peer gets a reset if this socket still had unread data.
    fn close(&mut self, socket: usize) {
        let end = &mut self.network.sockets[socket];
        let phase = std::mem::replace(&mut end.phase, Phase::Closed);
        let had_read_all = std::mem::take(&mut end.inbox).is_empty();
        let machine = end.pid.machine;
        if phase != Phase::Open {
            return;
        }
        if self.machines[machine].has_power {
            self.send(socket, if had_read_all { Segment::End } else { Segment::Reset });
        } else {
            // A machine without power can't notify the peer. The peer only finds out when it sends more data,
            // or from a keep-alive probe.
            self.at(self.now + KEEP_ALIVE, move |_| state().send(socket, Segment::Reset));
        }
    }

    /// Closes all sockets and listeners of a process that has exited.
    pub(crate) fn close_sockets(&mut self, pid: ProcessId) {
        self.network.listeners.retain(|_, backlog| backlog.pid != pid);
        for socket in 0..self.network.sockets.len() {
            if self.network.sockets[socket].pid == pid {
                self.close(socket);
            }
        }
    }

    /// Resets every connection that uses one of the given `(from, to)` directions. Data in flight is lost.
    pub(crate) fn reset_connections(&mut self, ways: &[(usize, usize)]) {
        for pair in self.network.sockets.as_chunks_mut::<2>().0 {
            let [first, second] = pair.each_ref().map(|end| end.pid.machine);
            let is_hit = contains(ways, first, second) || contains(ways, second, first);
            for end in pair.iter_mut().filter(|end| is_hit && end.phase == Phase::Open) {
                end.phase = Phase::Reset;
                end.wake();
            }
        }
    }

    /// Resolves an address to a machine and a port. Loopback and wildcard addresses refer to the caller's own
    /// machine.
    fn resolve(&self, pid: ProcessId, address: &str) -> io::Result<(usize, u16)> {
        let invalid = |problem: String| io::Error::new(ErrorKind::InvalidInput, problem);
        let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = parts.ok_or_else(|| {
            invalid("the address must consist of a machine name and a port, such as `alice:80`".into())
        })?;
        if ["localhost", "127.0.0.1", "0.0.0.0", "[::1]", "[::]"].contains(&host) {
            return Ok((pid.machine, port));
        }
        Ok((self.find(host).ok_or_else(|| invalid(format!("the simulation has no machine `{host}`")))?, port))
    }
}

/// A process's handle to one end of a connection. Dropping the handle closes the socket.
#[derive(Debug)]
pub(super) struct End(usize);

impl End {
    pub(super) async fn connect(pid: ProcessId, address: &str) -> io::Result<End> {
        let end = {
            let mut state = state();
            let (machine, port) = state.resolve(pid, address)?;
            let socket = state.network.sockets.len();
            let far = state.pid(machine);
            state
                .network
                .sockets
                .extend([Socket::new(pid, Phase::Connecting), Socket::new(far, Phase::Closed)]);
            state.send(socket, Segment::Open { port });
            End(socket)
        };
        let connected = poll_fn(|context| {
            let socket = &mut state().network.sockets[end.0];
            match socket.phase {
                Phase::Connecting => {
                    socket.writer = Some(context.waker().clone());
                    Poll::Pending
                }
                Phase::Open => Poll::Ready(Ok(())),
                Phase::Reset | Phase::Closed => {
                    Poll::Ready(Err(io::Error::from(ErrorKind::ConnectionRefused)))
                }
            }
        });
        connected.await.map(|()| end)
    }

    /// Returns the name of the machine at the other end.
    pub(super) fn remote(&self) -> String {
        let state = state();
        state.machines[state.network.sockets[self.0 ^ 1].pid.machine].name.clone()
    }

    /// Waits until the send window has free space, and then sends the data that `take` returns. `take`
    /// receives the number of free bytes.
    ///
    /// If `is_effect` is set, the write counts as a side effect, which a [pause at a
    /// call](crate::Fault::PauseAtCall) can delay.
    pub(super) fn poll_send(
        &self,
        context: &Context<'_>,
        is_effect: bool,
        take: impl FnOnce(usize) -> Vec<Bytes>,
    ) -> Poll<io::Result<()>> {
        let mut state = state();
        let socket = &mut state.network.sockets[self.0];
        if socket.phase != Phase::Open || socket.is_shut {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        if socket.unread >= WINDOW {
            socket.writer = Some(context.waker().clone());
            state.mark("back-pressure");
            return Poll::Pending;
        }
        let pieces = take(WINDOW - socket.unread);
        let [from, to] = [self.0, self.0 ^ 1].map(|end| state.network.sockets[end].pid.machine);
        // A `PauseAtCall` fault pauses a process only at outgoing requests. Those come from the end that
        // initiated the connection, which has an even number. Writes by the other end are responses.
        let leaves = if is_effect && self.0.is_multiple_of(2) {
            state.before_call(from, to)
        } else {
            state.departure(from)
        };
        state.send_at(leaves, self.0, Segment::Data(pieces));
        Poll::Ready(Ok(()))
    }

    /// Waits for data, and then calls `take`, which removes data from the inbox and returns the number of
    /// bytes that it removed. Returns `false` at the end of the stream.
    pub(super) fn poll_receive(
        &self,
        context: &Context<'_>,
        take: impl FnOnce(&mut VecDeque<Bytes>) -> usize,
    ) -> Poll<io::Result<bool>> {
        let mut state = state();
        let socket = &mut state.network.sockets[self.0];
        if socket.inbox.is_empty() {
            if socket.has_end {
                return Poll::Ready(Ok(false));
            }
            if socket.phase != Phase::Open {
                return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
            }
            socket.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        let taken = take(&mut socket.inbox);
        let machine = socket.pid.machine;
        let sender = &mut state.network.sockets[self.0 ^ 1];
        sender.unread -= taken;
        if let Some(writer) = sender.writer.take() {
            writer.wake();
            let woken = Event::Wake(sender.pid.machine);
            let due = state.now + state.latency(machine);
            state.plan(due, woken);
        }
        Poll::Ready(Ok(true))
    }

    /// Tells the peer that this end has finished sending.
    pub(super) fn shut_down(&self) {
        let mut state = state();
        let socket = &mut state.network.sockets[self.0];
        if socket.phase == Phase::Open && !std::mem::replace(&mut socket.is_shut, true) {
            let leaves = state.departure(state.network.sockets[self.0].pid.machine);
            state.send_at(leaves, self.0, Segment::End);
        }
    }
}

impl Drop for End {
    fn drop(&mut self) {
        state().close(self.0);
    }
}

/// A process's handle to a listening port. Dropping the handle releases the port.
#[derive(Debug)]
pub(super) struct Port {
    pid: ProcessId,
    number: u16,
}

impl Port {
    pub(super) fn bind(pid: ProcessId, address: &str) -> io::Result<Port> {
        let mut state = state();
        let (machine, asked) = state.resolve(pid, address)?;
        if machine != pid.machine {
            return Err(io::Error::new(
                ErrorKind::AddrNotAvailable,
                "the address belongs to another machine",
            ));
        }
        let listeners = &mut state.network.listeners;
        let mut candidates = if asked == 0 { FIRST_FREE_PORT..=u16::MAX } else { asked..=asked };
        let number =
            candidates.find(|port| !listeners.contains_key(&(machine, *port))).ok_or(ErrorKind::AddrInUse)?;
        listeners.insert((machine, number), Backlog { pid, sockets: VecDeque::new(), acceptor: None });
        Ok(Port { pid, number })
    }

    /// Returns the address at which other machines reach the port.
    pub(super) fn address(&self) -> String {
        format!("{}:{}", state().machines[self.pid.machine].name, self.number)
    }

    pub(super) async fn accept(&mut self) -> End {
        poll_fn(|context| {
            let mut state = state();
            // Once the process has exited, its backlog is gone, and any backlog on this port belongs to a
            // newer process.
            let backlog = state.network.listeners.get_mut(&(self.pid.machine, self.number));
            let Some(backlog) = backlog.filter(|backlog| backlog.pid == self.pid) else {
                return Poll::Pending;
            };
            backlog.acceptor = Some(context.waker().clone());
            backlog.sockets.pop_front().map_or(Poll::Pending, |socket| Poll::Ready(End(socket)))
        })
        .await
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        let mut state = state();
        if state.is_alive(self.pid) {
            let backlog = state.network.listeners.remove(&(self.pid.machine, self.number));
            if let Some(backlog) = backlog {
                for socket in backlog.sockets {
                    state.close(socket);
                }
            }
        }
    }
}
