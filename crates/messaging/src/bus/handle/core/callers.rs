//! Handles connections from other clients that send requests to this one. If such a caller reads its replies
//! too slowly, this module holds back further replies and tells the inbox to pause the caller's requests.

use std::collections::VecDeque;

use atomix_resource::Bytes;

use super::{Asker, Notice, Output};
use crate::bus::handle::frame::{Body, End, Frame};
use crate::bus::handle::limits::UNREAD_BYTES;

/// Messages shorter than this are copied out of their frames, because a slice would keep the connection's
/// whole read buffer in memory.
const COPIED_BYTES: usize = 64 << 10;

/// Another client that connected to this one to send requests.
#[derive(Debug, Default)]
pub(super) struct Caller {
    /// Whether the caller accepted [`Frame::OFFER`], which means that it supports frames such as `Read` and
    /// `Probe`.
    pub(super) is_current: bool,
    /// The number of bytes of replies that we sent but the caller hasn't acknowledged yet.
    unread: usize,
    /// The replies that are held back until the caller has read earlier ones.
    held: VecDeque<Bytes>,
}

impl Caller {
    /// Handles a frame from the caller. Returns `false` if callers never send this type of frame.
    pub(super) fn frame(
        &mut self,
        link: u64,
        frame: Frame<'_>,
        bytes: &Bytes,
        outputs: &mut Vec<Output>,
    ) -> bool {
        match frame {
            Frame::Request { number, name, message: Body(message) } => {
                let is_small = message.len() < COPIED_BYTES;
                let message =
                    if is_small { Bytes::copy_from_slice(message) } else { bytes.slice_ref(message) };
                outputs.push(Output::Handle { asker: Asker::Link(link, number), name: name.into(), message });
            }
            Frame::OneWay { number } => {
                outputs.push(Output::Notify(Notice::OneWay(Asker::Link(link, number))))
            }
            Frame::Abandon { number } => {
                outputs.push(Output::Notify(Notice::Abandoned(Asker::Link(link, number))));
            }
            Frame::Probe { name, recall } => {
                outputs.push(Output::Send(link, Frame::Alive.encode()));
                outputs.push(Output::Notify(Notice::Probe { caller: link, name: name.into(), recall }));
            }
            Frame::Read { bytes } => self.read(link, bytes, outputs),
            Frame::Hello { .. }
            | Frame::Welcome
            | Frame::Reply { .. }
            | Frame::Alive
            | Frame::Ready { .. } => {
                return false;
            }
        }
        true
    }

    /// Sends a reply, or holds it back if the caller is behind in reading earlier ones.
    pub(super) fn reply(&mut self, link: u64, number: u64, end: &End, outputs: &mut Vec<Output>) {
        let reply = Frame::Reply { number, end: end.map(|answer| Body(answer)) }.encode();
        if self.is_behind() {
            return self.held.push_back(reply);
        }
        self.unread = self.unread.saturating_add(reply.len());
        outputs.push(Output::Send(link, reply));
        if self.is_behind() {
            outputs.push(Output::Notify(Notice::Behind { caller: link, is_behind: true }));
        }
    }

    /// Sends all replies that were held back. Called when the bus closes.
    pub(super) fn flush(&mut self, link: u64, outputs: &mut Vec<Output>) {
        outputs.extend(self.held.drain(..).map(|reply| Output::Send(link, reply)));
    }

    fn read(&mut self, link: u64, bytes: usize, outputs: &mut Vec<Output>) {
        let was_behind = self.is_behind();
        self.is_current = true;
        self.unread = self.unread.saturating_sub(bytes);
        while !self.is_behind()
            && let Some(reply) = self.held.pop_front()
        {
            self.unread += reply.len();
            outputs.push(Output::Send(link, reply));
        }
        if self.is_behind() != was_behind {
            outputs.push(Output::Notify(Notice::Behind { caller: link, is_behind: !was_behind }));
        }
    }

    fn is_behind(&self) -> bool {
        self.is_current && self.unread >= UNREAD_BYTES
    }
}
