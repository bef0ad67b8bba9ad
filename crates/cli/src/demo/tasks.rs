//! Clients that run as tasks in the demo's process, and record their events in one log.

use tokio::sync::watch;
use tokio::task::JoinSet;

use super::stage::WAIT;
use crate::cluster::in_time;
use crate::exit::Result;

/// The events of all tasks, in their order. It closes when the tasks are to end.
pub(super) type Log<E> = watch::Sender<Vec<E>>;

/// Tasks with their log. They end when this is dropped.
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

    /// Waits until the events from now on are enough. Fails if a task fails.
    pub(super) async fn wait_for(&mut self, what: &str, are_enough: impl Fn(&[E]) -> bool) -> Result {
        let known = self.log.borrow().len();
        let enough = self.reader.wait_for(|events| are_enough(&events[known..]));
        tokio::select! {
            reached = in_time(what, WAIT, enough) => reached.map(drop),
            Some(Ok(Err(failure))) = self.running.join_next() => Err(failure),
        }
    }

    /// Closes the log, and waits until the tasks have ended. Returns all events.
    pub(super) async fn finish(self) -> Result<Vec<E>> {
        drop(self.reader);
        in_time("the writer to finish", WAIT, self.running.join_all())
            .await?
            .into_iter()
            .collect::<Result>()?;
        Ok(self.log.send_replace(Vec::new()))
    }
}
