//! Part (j): a rolling deployment replaces every server without any operator commands.

use std::time::Duration;

use atomix::{DistributedLong, MemberKind};
use rustix::process::Signal;

use crate::client::session;
use crate::cluster::until;
use crate::demo::stage::{Stage, WAIT, milliseconds};
use crate::demo::tasks::{Log, Tasks};
use crate::demo::writer::{Outcome, longest_pause, record, split};
use crate::exit::Result;

/// How many acknowledged writes to wait for between steps.
const WRITES_PER_PHASE: usize = 10;
/// How long a newly started server has to wait before it can win an election.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(300);

pub(super) async fn run(stage: &mut Stage) -> Result {
    stage.part(
        "a deployment that replaces all servers",
        "(j) a deployment replaces every server while a client is writing",
    );
    let atomix = stage.connect().await?;
    let count = atomix.long("/demo/deployed").await?;
    let mut writer = Tasks::new();
    writer.running.spawn(write(writer.log.clone(), count.clone()));
    let old = 0..stage.cluster.size();
    for server in old.clone() {
        writer.more(WRITES_PER_PHASE).await?;
        stop(stage, server).await?;
        start(stage, server).await?;
        // Wait before stopping the next server, because a leader with a fixed role shuts down immediately,
        // even if its successor can't be elected yet.
        tokio::time::sleep(ELECTION_TIMEOUT).await;
    }
    stage.step("restarted the servers with --seeds, one at a time");
    for server in old.clone() {
        let new = stage.cluster.size();
        start(stage, new).await?;
        stop(stage, server).await?;
        writer.more(WRITES_PER_PHASE).await?;
        stage.step(&format!(
            "started server {} with an empty disk, and stopped server {}",
            new + 1,
            server + 1
        ));
    }
    let writes = writer.finish().await?;
    let [acknowledged, unknown] = split(&writes).map(Iterator::count);
    let found = usize::try_from(count.get().await?).unwrap_or_default();
    session::close(&atomix, WAIT).await;
    let times = Vec::from_iter(writes.iter().filter(|write| write.is_acknowledged).map(|write| write.at));
    let pause = milliseconds(longest_pause(&times, ..).unwrap_or_default());
    let measured = format!("{found} of {acknowledged} writes, longest pause {pause}");
    stage.check("no write was lost", &measured, (acknowledged..=acknowledged + unknown).contains(&found));
    let leader = stage.cluster.leader(WAIT).await?;
    let members = stage.cluster.status(leader).await.map(|status| status.members).unwrap_or_default();
    let new = &stage.cluster.addresses()[old.end..];
    let voters = Vec::from_iter(members.iter().filter(|member| member.kind == MemberKind::Voter));
    let of_new = voters.iter().filter(|voter| new.contains(&voter.peer_address.to_string())).count();
    let measured = format!("{of_new} of {} voters", voters.len());
    stage.check("the new servers are the voters", &measured, of_new == old.len() && voters.len() == of_new);
    Ok(())
}

async fn start(stage: &mut Stage, server: usize) -> Result {
    stage.cluster.start_from_seeds(server)?;
    until("a ready server", WAIT, async || stage.cluster.status(server).await?.is_ready().then_some(())).await
}

async fn stop(stage: &mut Stage, server: usize) -> Result {
    stage.cluster.signal(server, Signal::TERM)?;
    stage.cluster.ended(server, WAIT).await.map(drop)
}

async fn write(log: Log<Outcome<()>>, count: DistributedLong) -> Result {
    while !log.is_closed() {
        record(&log, (), count.increment_and_get().await)?;
    }
    Ok(())
}
