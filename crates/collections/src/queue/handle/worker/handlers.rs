//! A worker's running handlers, and the pending reports of those that finished.
//!
//! Each packet from a worker can cost the cluster one sync. A worker therefore has one packet of reports in
//! flight. Its later reports, and the requests for the tasks that replace them, go out together when that
//! packet is answered.

use std::task::{Context, Poll};

use atomix_resource::HeldBack;
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::claim::Report;
use crate::queue::error::QueueError;

/// Reports don't count toward the concurrency limit, so a report and the next request can share one round
/// trip.
pub(super) struct Handlers<H> {
    pub(super) handlers: FuturesUnordered<H>,
    pub(super) reports: FuturesUnordered<Report>,
    /// The most recent error from reporting a task's result. It is only used during shutdown. Until then, the
    /// worker detects fatal errors when its next request for a task fails.
    pub(super) failed_report: Option<QueueError>,
    /// The next packet, or `None` if each command is sent at once.
    packet: Option<Packet>,
}

#[derive(Default)]
struct Packet {
    commands: HeldBack,
    reports: usize,
}

impl<H: Future<Output = Option<(Report, HeldBack)>>> Handlers<H> {
    pub(super) fn new(fills_packets: bool) -> Self {
        let (handlers, reports) = (FuturesUnordered::new(), FuturesUnordered::new());
        Handlers { handlers, reports, failed_report: None, packet: fills_packets.then(Packet::default) }
    }

    /// Polls the handlers and the reports. You must call [`Handlers::send`] before you wait.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) {
        while let Poll::Ready(Some(ended)) = self.handlers.poll_next_unpin(cx) {
            let Some((report, command)) = ended else { continue };
            self.reports.push(report);
            if let Some(packet) = &mut self.packet {
                packet.commands.join(command);
                packet.reports += 1;
            }
        }
        while let Poll::Ready(Some(reported)) = self.reports.poll_next_unpin(cx) {
            self.failed_report = reported.err().or(self.failed_report.take());
        }
    }

    /// Adds the commands that `submit` submits to the next packet.
    pub(super) fn with_reports<T>(&mut self, submit: impl FnOnce() -> T) -> T {
        let (result, commands) = HeldBack::collect(submit);
        if let Some(packet) = &mut self.packet {
            packet.commands.join(commands);
        }
        result
    }

    /// Sends the next packet, unless an earlier report is unanswered. Its response makes the client send the
    /// packet anyway.
    pub(super) fn send(&mut self) {
        if let Some(packet) = self.packet.as_mut().filter(|packet| self.reports.len() <= packet.reports) {
            *packet = Packet::default();
        }
    }

    /// Returns `Ready` once all handlers have finished. Sends each report at once from now on.
    pub(super) fn poll_handlers(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.packet = None;
        self.poll(cx);
        if self.handlers.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Returns `Ready` once all handlers have finished and no reports are pending.
    pub(super) fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.poll_handlers(cx).is_ready() && self.reports.is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}
