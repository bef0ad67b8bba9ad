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
use crate::opening::{OpenStorage, Opening};
use crate::read_thread::start_reader;
use crate::server::{build, limit_incomplete, random_u128};
use crate::snapshot_thread::start_writer;
use crate::storage_thread::Job;
use crate::worker::{Done, Worker};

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
        let done = rejoining.done.clone();
        let mut options = rejoining.options.clone();
        let opened = match self.set_aside(&storage, machine, options.raft.log_memory_bytes).await {
            Ok(Some(opened)) => opened,
            failed => {
                storage.join().await;
                failed?;
                // The storage thread queued the cause of its failure before it exited.
                self.discard_results()?;
                let ended = "the storage stopped while its data was being moved aside";
                return Err(ServerError::Storage(StorageError::Failed(ended.into())));
            }
        };
        storage.submit(Job::ReportSpace);
        let writer = start_writer(&self.host, opened.writer, done.clone())?;
        let reader = start_reader(&self.host, opened.reader, done)?;
        self.disk = Some(Disk { storage, writer, reader });

        options.fresh_incarnation = Incarnation(random_u128(&*self.host)?);
        options.autopilot.iter_mut().for_each(|settings| settings.expects_cluster = true);
        let engine = build(&self.host, options, opened.recovered, opened.state).await?;
        let earlier = std::mem::replace(&mut self.engine, engine);
        self.engine.succeed(earlier);
        Ok(())
    }

    /// Moves the stored data aside and reopens the storage, unless the disk has already failed (D5). Returns
    /// `None` if the storage thread exited without responding.
    async fn set_aside(
        &mut self,
        storage: &Worker<Job>,
        machine: Box<dyn StateMachine>,
        log_memory_bytes: u64,
    ) -> Result<Option<OpenStorage>, ServerError> {
        self.discard_results()?;
        let (opening, opened) = Opening::new(machine, log_memory_bytes);
        storage.submit(Job::SetAside(opening));
        let Ok(opened) = opened.await else { return Ok(None) };
        let opened = opened?;
        self.discard_results()?;
        Ok(Some(opened))
    }

    /// Discards pending results, which refer to the old data and would confuse the new engine. Returns the
    /// error of a thread that failed.
    ///
    /// Pending changes to the limits still matter, so they go to the old engine, from which the new one
    /// inherits its limits.
    fn discard_results(&mut self) -> Result<(), ServerError> {
        while let Ok(done) = self.done.get_mut().try_recv() {
            if let Input::Limits(limits) = done? {
                limit_incomplete(&mut self.links, &limits);
                self.engine.step(self.host.now(), Input::Limits(limits));
            }
        }
        Ok(())
    }
}
