//! A simulated service that works on shards. Its unit of work is one second in which a healthy shard made
//! progress.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use atomix::shards::{HandlerResult, Shard};
use atomix::{DistributedShards, Session};
use atomix_sim::{Result, World, mark};

use super::fleet::{DONE, Fleet, Instance};
use super::rules::Rules;
use super::situation::Situation;
use super::without_terms::WithoutTerms;

/// The mark for a shard that starts at another member during the measurement.
pub(super) const MOVED: &str = "a shard moves";
pub(super) const LENGTH: Duration = Duration::from_secs(120);
const STEP: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// Number of shards of each member.
    pub(super) share: u32,
    /// Number of bad shards. They begin at as few members as possible.
    pub(super) bad: u32,
}

#[derive(Default)]
struct Ledger {
    /// The instance at which each shard has last started.
    owners: BTreeMap<u32, u32>,
    bad: BTreeSet<u32>,
    /// The last second in which each shard has made progress.
    progress: BTreeMap<u32, u64>,
}

pub(super) fn run(world: &mut World, rules: Rules, situation: &Situation, load: Load) {
    let count = load.share * situation.instances;
    let ledger = Rc::new(RefCell::new(Ledger::default()));
    let shared = ledger.clone();
    let fleet =
        Fleet::start(world, situation, async move |instance| serve(&instance, rules, count, &shared).await);

    // Releases assign shards differently. So the owners decide which shards are bad, and both runs begin alike.
    let by_owner = BTreeSet::from_iter(ledger.borrow().owners.iter().map(|(shard, owner)| (*owner, *shard)));
    let is_even = by_owner.iter().map(|(owner, _)| *owner).eq((0..count).map(|place| place / load.share));
    assert!(is_even, "the members have not settled: {by_owner:?}");
    ledger.borrow_mut().bad = by_owner.iter().take(load.bad as usize).map(|(_, shard)| *shard).collect();
    fleet.measure(world);
}

async fn serve(instance: &Instance, rules: Rules, count: u32, ledger: &RefCell<Ledger>) -> Result {
    let atomix = instance.process.client().end_with_session().connect(instance.process.servers()).await?;
    let shards = if matches!(rules, Rules::V0_1_2) {
        let session: Arc<dyn Session> = Arc::new(WithoutTerms(atomix.session().await?));
        DistributedShards::<()>::open(&session, "/orders", count).await?
    } else {
        atomix.shards::<()>("/orders", count).await?
    };
    let member = shards.member(&instance.process.name(), &());
    let ended = member.run(async move |shard: Shard| consume(instance, ledger, shard).await).await;
    panic!("the member has ended: {ended:?}")
}

async fn consume(instance: &Instance, ledger: &RefCell<Ledger>, shard: Shard) -> HandlerResult {
    let number = shard.id().number().expect("the shards have numbers");
    let former = ledger.borrow_mut().owners.insert(number, instance.number);
    if former != Some(instance.number) && instance.fleet.elapsed().is_some() {
        mark(MOVED);
        tracing::info!(shard = number, "{MOVED}");
    }
    let is_bad = || ledger.borrow().bad.contains(&number);
    while !shard.is_stopping() {
        instance.work(is_bad(), STEP).await?;
        let Some(second) = instance.fleet.elapsed().map(|elapsed| elapsed.as_secs()) else { continue };
        if !is_bad() && ledger.borrow_mut().progress.insert(number, second) != Some(second) {
            mark(DONE);
        }
    }
    Ok(())
}
