//! Rejoins the cluster after the leader removed this server automatically (U4).
//!
//! The server sets its data aside, and continues with empty storage and a new engine. It keeps its address,
//! its event loop and its status channel.

use atomix_engine::{Input, Options};
use atomix_protocol::Incarnation;
use atomix_session::StateMachine;
use atomix_storage::StorageError;
use tokio::sync::mpsc::UnboundedSender;
use tracing::warn;

use crate::ServerError;
use crate::driver::{Disk, Driver};
use crate::opening::Opening;
use crate::read_thread::start_reader;
use crate::server::{build, limit_incomplete, random_u128};
use crate::snapshot_thread::start_writer;
use crate::storage_thread::Job;
use crate::worker::Done;

/// What a server with seeds needs in order to start over as a new member.
pub(crate) struct Rejoining {
    pub(crate) options: Options,
    /// An empty state machine that serves only as a template for fresh ones.
    pub(crate) machine: Box<dyn StateMachine>,
    pub(crate) done: UnboundedSender<Done>,
    /// Whether the engine has stopped and asked to rejoin.
    pub(crate) is_due: bool,
}

impl Driver {
    /// Moves the stored data aside and replaces the engine with one that joins as a new member (U4). This
    /// method must not be called while a state machine call is running.
    pub(crate) async fn rejoin(&mut self) -> Result<(), ServerError> {
        let Some(rejoining) = &mut self.rejoining else { return Ok(()) };
        rejoining.is_due = false;
        let (Some(machine), Some(Disk { storage, writer, reader })) =
            (rejoining.machine.fresh(), self.disk.take())
        else {
            return Err(ServerError::MustStop(atomix_engine::StopReason::MustJoinAgain));
        };
        warn!(
            "the leader removed this server because it was unreachable or had left; the server is moving \
             its old data aside and rejoining the cluster"
        );
        writer.join().await;
        reader.join().await;
        let (opening, opened) = Opening::new(machine, rejoining.options.raft.log_memory_bytes);
        storage.submit(Job::SetAside(opening));
        let ended =
            || StorageError::Failed("the storage stopped while its data was being moved aside".into());
        let opened = match opened.await.unwrap_or_else(|_| Err(ServerError::Storage(ended()))) {
            Ok(opened) => opened,
            Err(error) => {
                storage.join().await;
                return Err(error);
            }
        };
        // Discard pending results, which refer to the old data and would confuse the new engine. Pending
        // changes to the limits still matter, so apply those to the old engine. The new engine inherits its
        // limits from the old one.
        while let Ok(done) = self.done.try_recv() {
            if let Ok(Input::Limits(limits)) = done {
                limit_incomplete(&mut self.links, &limits);
                self.engine.step(self.host.now(), Input::Limits(limits));
            }
        }
        storage.submit(Job::ReportSpace);
        let writer = start_writer(&self.host, opened.writer, rejoining.done.clone())?;
        let reader = start_reader(&self.host, opened.reader, rejoining.done.clone())?;
        self.disk = Some(Disk { storage, writer, reader });

        let mut options = rejoining.options.clone();
        options.fresh_incarnation = Incarnation(random_u128(&*self.host)?);
        options.autopilot.iter_mut().for_each(|settings| settings.expects_cluster = true);
        let engine = build(&self.host, options, opened.recovered, opened.state).await?;
        let earlier = std::mem::replace(&mut self.engine, engine);
        self.engine.succeed(earlier);
        Ok(())
    }
}
