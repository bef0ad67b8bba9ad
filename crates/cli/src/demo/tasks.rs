//! Runs clients as async tasks in the demo's own process, and collects their events in a shared log.

use tokio::sync::watch;
use tokio::task::JoinSet;

use super::stage::WAIT;
use crate::cluster::in_time;
use crate::exit::Result;

/// The events from all tasks, in the order in which they were recorded. The channel closes when the tasks
/// should stop.
pub(super) type Log<E> = watch::Sender<Vec<E>>;

/// A set of tasks and their shared log. Dropping this value aborts the tasks.
pub(super) struct Tasks<E> {
    pub(super) log: Log<E>,
    reader: watch::Receiver<Vec<E>>,
    pub(super) running: JoinSet<Result>,
}

impl<E> Tasks<E> {
    pub(super) fn new() -> Self {
        let (log, reader) = watch::channel(Vec::new());
        Tasks { log, reader, running: JoinSet::new() }
    }

    /// Waits until the events recorded after this call satisfy `are_enough`. Fails if a task fails or the
    /// wait times out.
    pub(super) async fn wait_for(&mut self, what: &str, are_enough: impl Fn(&[E]) -> bool) -> Result {
        let known = self.log.borrow().len();
        let enough = self.reader.wait_for(|events| are_enough(&events[known..]));
        tokio::select! {
            reached = in_time(what, WAIT, enough) => reached.map(drop),
            Some(Ok(Err(failure))) = self.running.join_next() => Err(failure),
        }
    }

    /// Closes the log, waits for the tasks to finish, and returns all events.
    pub(super) async fn finish(self) -> Result<Vec<E>> {
        drop(self.reader);
        in_time("the writer to finish", WAIT, self.running.join_all())
            .await?
            .into_iter()
            .collect::<Result>()?;
        Ok(self.log.send_replace(Vec::new()))
    }
}
