//! Checks that an election has at most one leader at a time, even under faults.

use atomix::coordination::election::Elections;
use atomix::{Atomix, DistributedLeaderElection, LockError, NotDone, ResourceError, StreamEnd};
use atomix_programs::simulate_known;
use atomix_sim::{Result, mark};
use tokio::time::{Instant, sleep, timeout_at};

use crate::coordination::client::{Client, exercise, expect};
use crate::coordination::guards::Grants;
use crate::coordination::succession::Succession;

#[rustfmt::skip]
const MARKS: &[&str] = &[
    "election.on_election", "election.next", "election.is_leader", "election.inspect", "election.watch",
    "election.evict", "election.watch_with_data", "election.promote", "leadership.run", "leadership.resign", "guard.lost",
];

#[test]
fn elections_have_one_leader() {
    simulate_known(MARKS, 10, &[10], |world| {
        let model = Model { leaderships: Grants::new("election", 1), epochs: Succession::default() };
        exercise(world, model, program, audit);
    });
}

struct Model {
    leaderships: Grants,
    epochs: Succession,
}

async fn program(client: &Client, model: &Model) -> Result {
    let election = &client.atomix.election("/election").await?;
    assert_eq!(election.path(), "/election");
    let mut candidacy = None;
    let activities = async {
        tokio::join!(
            client.repeat("lead", async move || lead(client, model, election, &mut candidacy).await),
            client.repeat("watch", async || watch(client, model, election).await),
            client.repeat("follow", async || follow(client, model, election).await),
            client.repeat("interfere", async || interfere(client, model, election).await),
        )
    };
    client.run(activities).await
}

/// Checks that dropped candidacies are withdrawn.
async fn audit(atomix: &Atomix, _: &Model) -> Result {
    let found = atomix.election("/election").await?.inspect().await?;
    expect("election", (found.leader, found.candidates), (None, Vec::new()))
}

async fn lead(
    client: &Client,
    model: &Model,
    election: &DistributedLeaderElection,
    candidacy: &mut Option<Elections>,
) -> Result {
    let elections = match candidacy {
        Some(elections) if !client.one_in(5) => elections,
        _ if client.one_in(2) => candidacy.insert(election.on_election_with(&client.process.name()).await?),
        _ => candidacy.insert(election.on_election().await.inspect(|_| mark("election.on_election"))?),
    };
    let Some(elected) = client.impatiently(elections.next()).await else { return Ok(()) };
    if client.recovers
        && let Err(error) = &elected
    {
        let is_full = *error == LockError::Resource(ResourceError::NotDone(NotDone::Full));
        assert!(is_full, "the candidacy of a client that recovers has ended: {error}");
    }
    let leadership = elected?;
    mark("election.next");
    let epoch = leadership.epoch();
    let held = model.leaderships.exclusive(epoch, leadership);
    held.hold(client, async |held| {
        assert!(
            election.is_leader(epoch).await? || !held.is_valid(),
            "the valid epoch {epoch} does not lead"
        );
        mark("election.is_leader");
        let own = election.leader_with_data().await?.filter(|leader| leader.epoch() == epoch);
        assert!(own.is_some() || !held.is_valid(), "the valid epoch {epoch} is not named");
        let name = own.map(|leader| leader.data::<String>()).transpose()?.flatten();
        assert!(name.is_none_or(|name| name == client.process.name()), "{epoch} has the data of another");
        Ok(())
    })
    .await?;
    let is_replaced = model.leaderships.greatest_token() > Some(epoch);
    assert!(!(election.is_leader(epoch).await? && is_replaced), "the replaced epoch {epoch} leads");
    Ok(())
}

/// Follows the leader for a while. Epochs grow, and no watcher misses one.
async fn watch(client: &Client, model: &Model, election: &DistributedLeaderElection) -> Result {
    let session = client.session().await?;
    let known = model.leaderships.greatest_token();
    let mut leaders = election.watch().await?;
    let end = Instant::now() + client.reading_time();
    let mut last = None;
    while let Ok(leader) = timeout_at(end, leaders.next()).await {
        if let Err(reason) = leader {
            assert!(reason == StreamEnd::Ended && session.state().is_final(), "the watch ends: {reason}");
        }
        let Some(leader) = leader? else { continue };
        assert!(Some(leader.epoch) >= known && Some(leader.epoch.into()) > last, "{leader:?} is out of date");
        model.epochs.record(&mut last, leader.epoch.into());
        mark("election.watch");
    }
    Ok(())
}

/// Follows the leader with its data. Epochs grow, and the stream outlasts a recovery.
async fn follow(client: &Client, model: &Model, election: &DistributedLeaderElection) -> Result {
    let known = model.leaderships.greatest_token();
    let mut leaders = election.watch_with_data().await?;
    let end = Instant::now() + client.reading_time();
    let mut last = None;
    while let Ok(leader) = timeout_at(end, leaders.next()).await {
        assert!(leader.is_ok() || !client.recovers, "the watch of a client that recovers has ended");
        let Some(leader) = leader? else { continue };
        assert!(Some(leader.epoch()) >= known && Some(leader.epoch()) > last, "{leader:?} is out of date");
        last = Some(leader.epoch());
        mark("election.watch_with_data");
    }
    Ok(())
}

/// Evicts the leader, or promotes a candidate.
async fn interfere(client: &Client, model: &Model, election: &DistributedLeaderElection) -> Result {
    sleep(client.millis(0..1_000)).await;
    let known = model.leaderships.greatest_token();
    let found = election.inspect().await?;
    mark("election.inspect");
    let Some(leader) = found.leader else { return Ok(()) };
    assert!(Some(leader.epoch) >= known, "{leader:?} is out of date");
    if client.one_in(3) {
        let is_replaced = model.leaderships.greatest_token() > Some(leader.epoch);
        if election.evict(leader.epoch).await? {
            assert!(!is_replaced, "{leader:?} was evicted after its end");
            mark("election.evict");
        }
    } else if let Some(candidate) = client.choose(found.candidates)
        && election.promote(candidate).await?
    {
        mark("election.promote");
    }
    Ok(())
}
