//! A workload for idempotency keys. Clients increment a counter, and also retry recent requests, including
//! those of other clients. Each key must take effect at most once.
//!
//! Most keys are numbered, so a retry may arrive after a later write has replaced its record.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_resource::idempotency::{Finding, KEPT_FOR, Keyable, KeyedRequest};
use atomix_resource::{Bytes, Transaction};
use atomix_variables::DistributedLong;

use super::{Pass, Stop, User};
use crate::sim::checks::Invariant;

const PATH: &str = "/sim/current/keyed";
/// Number of requests before a client opens the number again.
const ROUNDS: usize = 10;
/// Number of the latest keys that clients repeat.
const RECENT: u64 = 4;
/// Number of writers that take turns. The keys of the first one have no numbers.
const WRITERS: u64 = 3;

/// The keys that all clients share.
#[derive(Default)]
pub(super) struct Keys {
    /// Number of keys so far. Each may add one.
    count: u64,
    /// The first answer to each key: the sum, or `None` if the request was closed without a write.
    answers: BTreeMap<u64, Option<i64>>,
}

impl Keys {
    /// A restore undoes records together with their writes.
    pub(super) fn restored(&mut self) {
        self.answers.clear();
    }
}

impl User {
    pub(super) async fn repeat_writes(&mut self) -> Pass {
        let number = DistributedLong::open(&self.session, PATH).await?;
        for round in 0..ROUNDS {
            self.think().await?;
            let restores = self.results.lock().restores;
            let key = self.draw_key();
            let closes = self.random.chance(0.1);
            let session = self.session.clone();
            // The first request is like that of a gateway that has missed the end of an upgrade.
            let request = request_for(key, round > 0);
            let answering = async {
                if closes {
                    let finding = request.close(&*session, PATH, Bytes::new()).await?;
                    return matches!(finding, Finding::Recorded | Finding::Noted(_))
                        .then_some(None)
                        .ok_or(Stop::Failed);
                }
                match add_one(&number, key, &request).await {
                    Err(_) if matches!(request.finding(), Some(Finding::Noted(_))) => Ok(None),
                    sum => sum.map(Some),
                }
            };
            if let Some(Ok(answer)) = self.patiently(answering).await
                && restores == self.results.lock().restores
            {
                self.check_answer(key, answer)?;
            }
        }
        Ok(())
    }

    fn draw_key(&mut self) -> u64 {
        let keys = &mut self.results.lock().keys;
        if keys.count == 0 || self.random.chance(0.4) {
            keys.count += 1;
            return keys.count;
        }
        keys.count - self.random.below(RECENT.min(keys.count))
    }

    fn check_answer(&self, key: u64, answer: Option<i64>) -> Pass {
        // On slow disks, a run can outlast its records. The margin is for clocks that run fast.
        if Duration::from_micros(self.results.lock().now) > KEPT_FOR / 2 {
            return Ok(());
        }
        let (first, count) = {
            let keys = &mut self.results.lock().keys;
            (keys.answers.insert(key, answer), keys.count)
        };
        check!(
            Invariant::ResourceGuarantees,
            first.is_none_or(|first| first == answer),
            "the key {key} got {first:?}, and its repeat {answer:?}"
        )?;
        let Some(sum) = answer.filter(|_| first.is_none()) else { return Ok(()) };
        check!(Invariant::ResourceGuarantees, sum as u64 <= count, "{count} keys have added {sum}")?;
        self.check_unique(PATH, sum as u64)
    }
}

fn request_for(key: u64, sends_number: bool) -> KeyedRequest {
    let request = KeyedRequest::new(&[&key.to_le_bytes()], &[]);
    match key % WRITERS {
        0 => request,
        writer => request.numbered(&[&writer.to_le_bytes()], key, sends_number),
    }
}

/// Adds with a command, or with a transaction. All requests with one key choose alike.
async fn add_one(number: &DistributedLong, key: u64, request: &KeyedRequest) -> Result<i64, Stop> {
    if key.is_multiple_of(2) {
        return Ok(number.keyed(request).add_and_get(1).await?);
    }
    let txn = Transaction::new();
    txn.set_key(request);
    let sum = number.within(&txn).add(1);
    txn.commit().await?;
    Ok(sum.get()?)
}
