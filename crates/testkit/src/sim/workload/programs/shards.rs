//! A workload for shards. Members join, leave and restart, while other clients change the layout and remove
//! members. A shard must never have two owners.

use std::cell::RefCell;
use std::time::Duration;

use atomix_coordination::shards::op::{Join, Leave, SetTerms, Terms};
use atomix_coordination::shards::{Departure, DistributedShards, Shard, Shards};
use atomix_resource::encoding::encode_value;
use atomix_resource::revocation::{Revocation, revoke};
use atomix_resource::{Handle, Sequence, Sharing};

use super::{Board, Pass, SHARDS, Share, User, before};
use crate::sim::checks::Invariant;

/// The name under which the checks know each shard.
const SHARES: [&str; 4] = ["shard 0", "shard 1", "shard 2", "shard 3"];
/// Number of shards at their creation.
const INITIAL: u32 = 3;
/// Clients share these names, so some processes are standbys.
const NAMES: [&str; 3] = ["a", "b", "c"];

/// A shard on which a handler counts, until the handler ends or is dropped.
struct Reliance<'a>(&'a RefCell<Board>, &'static str);

impl Drop for Reliance<'_> {
    fn drop(&mut self) {
        self.0.borrow_mut().shares.retain(|share| share.path != self.1);
    }
}

impl User {
    /// Is a member for a while. Its data is its name.
    pub(super) async fn own_shards(&mut self) -> Pass {
        let shards = DistributedShards::<String>::open(&self.session, SHARDS, INITIAL).await?;
        let name = self.random.pick(&NAMES).unwrap_or("a");
        let hold = self.settings.demand.hold;
        let grace = Duration::from_micros(self.random.below(2 * hold));
        let member = shards.member(name, &name.to_owned()).grace(grace);
        let member = member.stop_timeout(Duration::from_micros(hold));
        let member = if self.random.chance(0.1) { member.release("next") } else { member };
        let fails = self.random.chance(0.1);
        let time_to_stop = self.random.below(2 * hold);
        let stay = self.random.exponential(4 * hold);
        let departure = if self.random.chance(0.5) { Departure::HandOver } else { Departure::Restart };
        let patience = self.patience();

        let user = &*self;
        let stop = async {
            user.sleep(stay).await;
            departure
        };
        let handler = async |shard: Shard| {
            if fails {
                return Err("a sick member".into());
            }
            let path = SHARES[shard.id().number().unwrap_or_default() as usize];
            user.board.borrow_mut().shares.push(Share { path, part: 1, whole: 1 });
            let _reliance = Reliance(&user.board, path);
            shard.stopping().await;
            user.sleep(time_to_stop).await;
            Ok(())
        };
        before(member.run_until(stop, handler), user.sleep(patience)).await.transpose()?;
        Ok(())
    }

    /// Joins without terms, sends them later, and leaves.
    async fn join_as_before_an_upgrade(&mut self) -> Pass {
        let shards =
            Handle::<Shards>::open(&self.session, SHARDS, &Some(INITIAL.into()), Sharing::Shared).await?;
        let mut process = Sequence::ZERO;
        let join = Join { name: "earlier".into(), data: encode_value("earlier")?, grace_ms: 0 };
        drop(shards.command_numbered(&join, |number| process = number));
        let terms = shards
            .command(&SetTerms { process, terms: Terms { stop_timeout_ms: None, release: None, rank: 0 } });
        shards.command_detached(&Leave { process, departure: Departure::HandOver });
        Ok(terms.await.map(drop)?)
    }

    /// Revokes one shard by its token, as long as there are faults.
    async fn revoke_shard(&mut self, shards: &DistributedShards<String>) -> Pass {
        let owner = shards.owner_of(self.random.next().to_le_bytes()).await?;
        if let Some(owner) = owner.filter(|_| !self.results.lock().operators_rest) {
            revoke(&self.session, SHARDS, Revocation::new().token(owner.token())).await?;
        }
        Ok(())
    }

    /// Looks up an owner in three ways, and sometimes acts as an operator.
    pub(super) async fn route(&mut self) -> Pass {
        let shards = DistributedShards::<String>::open(&self.session, SHARDS, INITIAL).await?;
        let table = shards.table().await?;
        self.think().await?;
        if let Some(owner) = shards.owner_of(self.random.next().to_le_bytes()).await? {
            let has_own_data = owner.data().is_ok_and(|data| data == owner.member());
            check!(Invariant::ResourceGuarantees, has_own_data, "{owner:?} has the data of another member")?;
            table.refresh().await?;
            for later in [table.owner(owner.shard().clone())?, shards.owner(owner.shard().clone()).await?] {
                let ascends =
                    later.as_ref().is_none_or(|later| *later == owner || later.token() > owner.token());
                check!(Invariant::ResourceGuarantees, ascends, "{later:?} follows {owner:?}")?;
            }
        }
        match self.random.below(20) {
            0 => shards.set_layout(1 + self.random.below(SHARES.len() as u64) as u32).await?,
            1 => _ = shards.remove(self.random.pick(&NAMES).unwrap_or("a")).await?,
            2 => self.delete(SHARDS).await?,
            3 => drop(shards.inspect().await?),
            4 => self.join_as_before_an_upgrade().await?,
            5 => self.revoke_shard(&shards).await?,
            _ => {}
        }
        Ok(())
    }
}
