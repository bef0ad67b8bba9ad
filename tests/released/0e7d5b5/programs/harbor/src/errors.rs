//! Errors and findings.

use std::io;

use atomix::doctor::Subject;
use atomix::{DirectoryProblem, Effect, Error, NotDone, QueueSettings, ResourceError};
use atomix_sim::{Process, Result};

type Boxed = Box<dyn std::error::Error + Send + Sync>;

pub fn new_variants() {
    assert_eq!(Subject::IdleShards.to_string(), "idle-shards");
    assert_eq!(DirectoryProblem::Sealed, atomix::admin::DirectoryProblem::Sealed);
    assert_eq!(DirectoryProblem::Sealed, atomix::all::DirectoryProblem::Sealed);
}

/// `effect_of` finds the effect of a call behind a box or another error.
pub async fn effects(process: Process) -> Result {
    let atomix = process.client().connect(process.seeds()).await?;
    let berths = atomix.task_queue::<String>("/berths", QueueSettings::default().capacity(1)).await?;
    berths.submit("first").await?;
    let full = Boxed::from(berths.submit("second").await.expect_err("the queue is full"));
    assert_eq!(Error::effect_of(&*full), Some(Effect::NotDone));
    assert_eq!(Error::effect_of(&io::Error::other(full)), Some(Effect::NotDone));

    let busy = Boxed::from(ResourceError::NotDone(NotDone::Busy));
    assert_eq!(Error::effect_of(&*busy), Some(Effect::NotDone));
    assert_eq!(Error::effect_of(&*Boxed::from("the crane is broken")), None);
    Ok(())
}
