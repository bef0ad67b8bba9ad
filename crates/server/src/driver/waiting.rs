//! Waits for the event that starts the next iteration of the event loop.

use std::future::poll_fn;
use std::mem;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use atomix_engine::Input;
use atomix_transport::Gated;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot::error::RecvError;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use super::{Driver, LoopState};
use crate::ServerError;
use crate::iteration_budget::Event;

impl LoopState {
    /// Waits until the application shuts down or drops the server. Returns immediately if it already did.
    pub(crate) async fn stop_requested(&mut self) {
        if !self.stop.get_mut().is_terminated() {
            _ = poll_fn(|context| self.poll_stop(context)).await;
        }
    }

    fn poll_stop(&mut self, context: &Context<'_>) -> Poll<Result<Input, RecvError>> {
        self.stop.poll(context, |stop, context| Pin::new(stop).poll(context))
    }
}

impl Driver {
    /// Waits until the next iteration of the event loop should start. If the server needs to rejoin the
    /// cluster, does that instead.
    ///
    /// This method is cancel safe while the state is lent to a call, because the server never rejoins then.
    pub(crate) async fn wait(&mut self) -> Result<(), ServerError> {
        if self.rejoining.as_ref().is_some_and(|rejoining| rejoining.is_due) && !self.engine.is_lent() {
            return Box::pin(self.rejoin()).await;
        }
        let has_work = self.engine.has_work();
        if mem::take(&mut self.loop_state.is_full) || has_work {
            // The next iteration can start immediately, but the connections' reader tasks may share this
            // thread and need a chance to run.
            self.meters.full_iterations += 1;
            yield_now().await;
        }
        self.set_alarm();
        poll_fn(|context| {
            if self.loop_state.stopping.is_none()
                && let Poll::Ready(asked) = self.loop_state.poll_stop(context)
            {
                // If the `Server` handle was dropped, nobody is waiting for a graceful shutdown, so stop
                // immediately.
                self.loop_state.first = Some(Event::ShutDown(asked.map_err(|_| ServerError::ShutDown)?));
                self.loop_state.stopping = Some(self.host.now());
                self.loop_state.final_corruption_check = self.find_corruption();
                return Poll::Ready(Ok(()));
            }
            if self.is_woken(context) || has_work { Poll::Ready(Ok(())) } else { Poll::Pending }
        })
        .await
    }

    fn set_alarm(&mut self) {
        let LoopState { due, alarm, .. } = &mut self.loop_state;
        let alarm = alarm.get_or_insert_with(|| Gated::new(Box::pin(sleep(Duration::ZERO)))).get_mut();
        // Don't postpone a timer that is still pending. Resetting it may cost a system call, and an early
        // iteration is harmless.
        let due = Instant::now() + due.since(self.host.now());
        if alarm.is_elapsed() || due < alarm.deadline() {
            alarm.as_mut().reset(due);
        }
    }

    /// Polls the sources of events in the order of their urgency, and returns whether one of them was ready.
    fn is_woken(&mut self, context: &mut Context<'_>) -> bool {
        let LoopState { first, final_corruption_check, alarm, .. } = &mut self.loop_state;
        if let Poll::Ready(Some(done)) = self.done.poll(context, UnboundedReceiver::poll_recv) {
            *first = Some(Event::Done(done));
            return true;
        }
        if final_corruption_check.take_if(|check| Pin::new(check).poll(context).is_ready()).is_some() {
            return true;
        }
        if let Poll::Ready(event) = pin!(self.links.next()).poll(context) {
            *first = Some(Event::Link(event));
            return true;
        }
        alarm.as_mut().is_some_and(|alarm| alarm.poll(context, |it, cx| it.as_mut().poll(cx)).is_ready())
            || self.local_reads.poll_request(context).is_ready()
    }
}
