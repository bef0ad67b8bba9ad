//! The socket between the parent, which holds the grant, and the supervisor.
//!
//! The socket is passed as the supervisor's standard input, because the standard library has no safe way to
//! hand a child any additional file descriptor. The first message therefore carries the command's real
//! standard input. Every later message is a line of JSON. When the socket closes, the other process is
//! treated as having exited.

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

/// A message from the supervisor to its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Report {
    /// The command started. A signal sent to its process group before this point would not have reached it.
    Started,
    /// The command exited, but some of its descendants are still running.
    Left,
    /// The deadline passed, and the supervisor is killing all remaining processes.
    Expired,
    /// The command was stopped by the signal with this number.
    Stopped(i32),
    /// The command failed after the supervisor received the signal with this number, so the command probably
    /// received it too.
    Signalled(i32),
    /// All of the command's processes have exited, or the parent allowed them to keep running. If the
    /// supervisor exits without sending this report, the parent must kill them.
    Done,
    /// The supervisor exited with this code, which is normally the command's. The parent generates this
    /// report itself.
    Ended(u8),
}

/// A message from the parent to the supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Order {
    /// Lets the command run until this deadline.
    Until(Deadline),
    /// Lets the processes that outlived the command keep running unsupervised.
    Release,
    /// Sends SIGTERM to all processes.
    Terminate,
    /// Sends SIGTERM to the processes that left the command's process group.
    TerminateLeavers,
}

/// One end of the socket.
#[derive(Debug)]
pub(super) struct Link(Lines<BufReader<UnixStream>>);

impl Link {
    /// Creates the socket. Returns the parent's end, and the end to use as the supervisor's standard input.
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

    /// Opens the supervisor's end of the socket, which is its standard input. Also returns the file
    /// descriptor that the parent sent for use as the command's standard input.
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

    /// Sends an [`Order`] or a [`Report`].
    ///
    /// Never blocks, because a stopped process must not hold up the other one. The messages are short enough
    /// that the kernel accepts each one either completely or not at all.
    pub(super) fn send(&mut self, message: impl Serialize) {
        let line = format!("{}\n", serde_json::json!(message));
        // Ignore errors. If the other process exited, the next `receive` will report that.
        let _ = send(self.0.get_ref().get_ref(), line.as_bytes(), SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
    }

    /// Returns `true` if [`Link::receive`] has something to return, even if the runtime hasn't noticed it
    /// yet.
    pub(super) fn has_news(&mut self) -> bool {
        let reader = self.0.get_ref();
        let socket = PollFd::new(reader.get_ref().as_fd(), PollFlags::POLLIN);
        !reader.buffer().is_empty() || poll(&mut [socket], PollTimeout::ZERO).is_ok_and(|ready| ready > 0)
    }

    /// Waits for the next message. Returns `None` if the other process exited. Cancel-safe.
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
