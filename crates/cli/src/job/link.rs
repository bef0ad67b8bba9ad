//! The socket between a parent, which holds a grant, and the supervisor of its command.
//!
//! The socket is the supervisor's standard input: a process can't safely pass on another file. So the first
//! message carries the standard input of the command. Each later message is a line of JSON. When the socket
//! closes, the other process has ended.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, stdin};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream as Blocking;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, send, sendmsg,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::UnixStream;

use super::deadline::Deadline;

/// A report of the supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Report {
    /// The command runs. An earlier signal to its process group would be lost.
    Started,
    /// The command has ended, but other processes that it started run.
    Left,
    /// The deadline has passed: the supervisor kills all remaining processes.
    Expired,
    /// The signal with this number has stopped the command.
    Stopped(i32),
    /// The command has failed, and the supervisor got the signal with this number. So the command probably
    /// got it too.
    Signalled(i32),
    /// All processes have ended or were released. After an exit without this report, the parent has to kill
    /// them.
    Done,
    /// The supervisor has exited, with the exit code of the command.
    Ended(u8),
}

/// An order for the supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Order {
    /// The command may run until then.
    Until(Deadline),
    /// The processes that outlive the command may continue.
    Release,
    /// All processes get SIGTERM.
    Terminate,
    /// The processes that left the process group get SIGTERM.
    TerminateLeavers,
}

/// One end of the socket.
#[derive(Debug)]
pub(super) struct Link(Lines<BufReader<UnixStream>>);

impl Link {
    /// Returns the parent's end, and the supervisor's standard input.
    pub(super) fn new(inherit_stdin: bool) -> io::Result<(Self, OwnedFd)> {
        let (ours, theirs) = Blocking::pair()?;
        let input: &dyn AsFd = if inherit_stdin { &stdin() } else { &File::open("/dev/null")? };
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut files = SendAncillaryBuffer::new(&mut space);
        let files_sent = [input.as_fd()];
        files.push(SendAncillaryMessage::ScmRights(&files_sent));
        sendmsg(&ours, &[IoSlice::new(&[0])], &mut files, SendFlags::empty())?;
        Ok((Link::from_blocking(ours)?, theirs.into()))
    }

    /// Returns the supervisor's end, and the standard input of the command.
    pub(super) fn adopt() -> io::Result<(Self, OwnedFd)> {
        let ours = Blocking::from(stdin().as_fd().try_clone_to_owned()?);
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut files = RecvAncillaryBuffer::new(&mut space);
        recvmsg(&ours, &mut [IoSliceMut::new(&mut [0])], &mut files, RecvFlags::CMSG_CLOEXEC)?;
        let input = files.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut files) => files.next(),
            _ => None,
        });
        let input = input.ok_or_else(|| io::Error::other("no standard input for the command"))?;
        Ok((Link::from_blocking(ours)?, input))
    }

    fn from_blocking(socket: Blocking) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Link(BufReader::new(UnixStream::from_std(socket)?).lines()))
    }

    /// Sends an [`Order`] or a [`Report`]. Does not wait, since a stopped process must not block the other
    /// one. The kernel takes such a short message whole or not at all.
    pub(super) fn send(&mut self, message: impl Serialize) {
        let line = format!("{}\n", serde_json::json!(message));
        // If the other process has ended, the next `receive` returns that.
        let _ = send(self.0.get_ref().get_ref(), line.as_bytes(), SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
    }

    /// Returns whether [`Link::receive`] has something to return. The runtime may not have noticed it yet.
    pub(super) fn has_news(&mut self) -> bool {
        let reader = self.0.get_ref();
        let socket = PollFd::new(reader.get_ref().as_fd(), PollFlags::POLLIN);
        !reader.buffer().is_empty() || poll(&mut [socket], PollTimeout::ZERO).is_ok_and(|ready| ready > 0)
    }

    /// Waits for the next message. `None` if the other process has ended. Cancel-safe.
    pub(super) async fn receive<M: DeserializeOwned>(&mut self) -> Option<M> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn orders_arrive() {
        let (ours, theirs) = Blocking::pair().expect("a socket");
        let mut ours = Link::from_blocking(ours).unwrap();
        let mut theirs = Link::from_blocking(theirs).unwrap();
        let until = |term, kill| Deadline { term, kill };
        let deadline = until(Some(Duration::from_nanos(7)), Duration::new(1 << 30, 9));
        let later = until(None, Duration::from_secs(3));
        let orders = [Order::Until(deadline), Order::Until(later), Order::Release];
        for order in orders {
            ours.send(order);
        }
        drop(ours);
        for order in orders {
            assert_eq!(theirs.receive().await, Some(order));
        }
        assert_eq!(theirs.receive::<Order>().await, None);
    }
}
