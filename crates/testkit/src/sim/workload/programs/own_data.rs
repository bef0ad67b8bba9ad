//! A workload for sets, multimaps, values, counters and ID generators.
//!
//! Most entries are used by only one client, which therefore knows what results to expect.

use std::time::Duration;

use atomix_collections::{DistributedMap, DistributedMultiMap, DistributedSet};
use atomix_variables::{DistributedIdGenerator, DistributedLong, DistributedValue};

use super::{IDS, LONG, Pass, Stop, TEXT, User, VALUE};
use crate::sim::checks::Invariant;
use crate::sim::run::settings::MILLISECOND;

/// Number of changes after which a client stops a watch.
const ROUNDS: usize = 6;

impl User {
    /// Uses one resource after the other.
    pub(super) async fn collect(&mut self) -> Pass {
        let restores = self.results.lock().restores;
        let result = match self.random.below(12) {
            0 => self.use_set().await,
            1 => self.use_multimap().await,
            2 => self.use_value().await,
            3 => self.count().await,
            4 => self.follow_numbers().await,
            5 => self.draw_ids().await,
            6 => self.write_for_a_while().await,
            7 => self.outlast_entry().await,
            8 => self.outlast_value().await,
            9 => self.keep_entry().await,
            10 => self.keep_value().await,
            _ => self.write_text().await,
        };
        // After a restore, the content is unknown.
        if self.results.lock().restores == restores { result } else { Ok(()) }
    }

    async fn use_set(&mut self) -> Pass {
        let set = DistributedSet::<u64>::open(&self.session, "/sim/current/set").await?;
        let own = self.random.next();
        let added = [set.add(&own).await?, set.add(&own).await?, set.contains(&own).await?];
        let told = (added, [set.remove(&own).await?, set.contains(&own).await?]);
        Ok(check!(
            Invariant::ResourceGuarantees,
            told == ([true, false, true], [true, false]),
            "a set of its own value: {told:?}"
        )?)
    }

    async fn use_multimap(&mut self) -> Pass {
        let map = DistributedMultiMap::<u64, u64>::open(&self.session, "/sim/current/multimap").await?;
        // The client also owns the next key.
        let own = self.random.next() & !1;
        for (key, value) in [(own, 1), (own, 2), (own + 1, 3)] {
            map.put(&key, &value).await?;
        }
        let told = [map.remove_all(&own).await?, map.get(&own).await?, map.get(&(own + 1)).await?];
        map.remove(&(own + 1), &3).await?;
        Ok(check!(
            Invariant::ResourceGuarantees,
            told == [vec![1, 2], vec![], vec![3]],
            "a multimap of its own keys: {told:?}"
        )?)
    }

    /// All clients increment one value. No two get the same count.
    async fn use_value(&mut self) -> Pass {
        let value = DistributedValue::<u64>::open(&self.session, VALUE).await?;
        let count = value.update(|count| Some(count.unwrap_or(0) + 1)).await?;
        self.check_unique(VALUE, count.ok_or(Stop::Failed)?)
    }

    /// All clients increment one number. No two get the same count.
    async fn count(&mut self) -> Pass {
        let long = DistributedLong::open(&self.session, LONG).await?;
        self.check_unique(LONG, long.increment_and_get().await?.unsigned_abs())
    }

    /// The number of [`User::count`] grows in steps of one.
    async fn follow_numbers(&mut self) -> Pass {
        let long = DistributedLong::open(&self.session, LONG).await?;
        let mut numbers = long.watch().await?;
        let mut last = numbers.next().await?;
        for _ in 0..ROUNDS {
            // Other clients count too seldom for faults to meet these events.
            self.check_unique(LONG, long.increment_and_get().await?.unsigned_abs())?;
            let next = self.briefly(numbers.next()).await.ok_or(Stop::Failed)??;
            check!(Invariant::EventDelivery, next == last + 1, "{next} follows {last}")?;
            last = next;
        }
        Ok(())
    }

    async fn draw_ids(&mut self) -> Pass {
        let ids = DistributedIdGenerator::open(&self.session, IDS).await?;
        let drawn = [ids.next_id().await?, ids.next_id().await?, ids.next_id().await?];
        drawn.into_iter().try_for_each(|id| self.check_unique(IDS, id))
    }

    /// Changes shared data. The reference copy checks the results.
    async fn write_text(&mut self) -> Pass {
        let number = DistributedLong::open(&self.session, "/sim/current/number").await?;
        let old = number.get().await?;
        let new = self.random.below(5) as i64;
        number.compare_and_set(old, new).await?;
        let value = DistributedValue::<u64>::open(&self.session, TEXT).await?;
        let mut values = value.watch().await?;
        let ttl = Duration::from_micros(MILLISECOND + self.random.below(self.settings.demand.wait));
        value.set_for(&self.random.next(), ttl).await?;
        let guard = self.board.borrow().held.last().copied();
        if let Some(guard) = guard {
            // A later holder may already have written.
            let _ = value.fenced(&guard).set(&self.random.next()).await;
        }
        values.next().await?;
        self.delete(TEXT).await
    }

    /// Writes an entry that expires, and then replaces it with one that does not.
    async fn write_for_a_while(&mut self) -> Pass {
        let map = DistributedMap::<u64, u64>::open(&self.session, "/sim/current/lasting-map").await?;
        let own = self.random.next();
        let wait = MILLISECOND + self.random.below(self.settings.demand.wait);
        map.put_for(&own, &1, Duration::from_micros(wait)).await?;
        map.put(&own, &2).await?;
        self.sleep(2 * wait).await;
        let held = map.range(own..=own).all().await?;
        map.remove(&own).await?;
        Ok(check!(Invariant::ResourceGuarantees, held == [(own, 2)], "its own key {own} holds {held:?}")?)
    }
}
