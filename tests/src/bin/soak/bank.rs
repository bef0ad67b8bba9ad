//! A bank with 100 accounts in two maps, whose tellers and leaders are killed.
//!
//! Each teller is a process that moves money and audits the bank. Each audit must find the same sum. A
//! transfer between the maps also changes the clearing entry of each map. So the sum of one map never changes
//! either, and a thread checks that in the maps' views.

use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

use atomix::{Atomix, DistributedLong, DistributedMap, MapView, Transaction, TransactionError};
use atomix_cli::cluster::Cluster;
use tokio::time::sleep;

use crate::Result;
use crate::clients::{Clients, STALL, connect, kill_leader};

const ACCOUNTS: u64 = 100;
/// First balance of each account.
const BALANCE: i64 = 1_000;
const TOTAL: i64 = ACCOUNTS as i64 * BALANCE;
/// Key of the entry with the money that has left its map for the other one.
const CLEARING: u64 = ACCOUNTS;
const TELLERS: usize = 4;
/// Time between two kills of a teller.
const STEP: Duration = Duration::from_secs(2);
/// Steps between two kills of the leader.
const LEADER_STEPS: u64 = 5;
/// Time for which the views are read without a pause.
const BURST: Duration = Duration::from_millis(10);

// The lines of a teller, one for each transaction.
const TRANSFER: &str = "transfer";
const AUDIT: &str = "audit";
const NOT_DONE: &str = "not done";
const UNKNOWN: &str = "unknown";

struct Bank {
    /// The even accounts, and the odd ones.
    maps: [DistributedMap<u64, i64>; 2],
    /// Each transfer raises this number.
    transfers: DistributedLong,
}

impl Bank {
    async fn open(client: &Atomix) -> Result<Self> {
        let maps = [client.map("/bank/even").await?, client.map("/bank/odd").await?];
        Ok(Bank { maps, transfers: client.long("/bank/transfers").await? })
    }

    fn map_of(&self, account: u64) -> &DistributedMap<u64, i64> {
        &self.maps[account as usize % 2]
    }

    async fn fill(&self) -> Result {
        let txn = Transaction::new();
        for account in 0..ACCOUNTS {
            self.map_of(account).within(&txn).put(&account, &BALANCE);
        }
        Ok(txn.commit().await.map(drop)?)
    }

    /// Moves at most `wanted` between two different accounts.
    async fn transfer(&self, from: u64, to: u64, wanted: i64) -> std::result::Result<(), TransactionError> {
        Transaction::run(async |txn| {
            let source = self.map_of(from).within(&txn);
            let target = self.map_of(to).within(&txn);
            let amount = wanted.min(source.get(&from).await?.unwrap_or(0));
            let mut changes = vec![(&source, from, -amount), (&target, to, amount)];
            if from % 2 != to % 2 {
                changes.extend([(&source, CLEARING, amount), (&target, CLEARING, -amount)]);
            }
            for (map, key, change) in changes {
                let balance = map.get(&key).await?.unwrap_or(0);
                map.put(&key, &(balance + change));
            }
            self.transfers.within(&txn).add(1);
            Ok(())
        })
        .await
    }

    /// Reads the maps one after the other. The check is in the closure, so it covers each attempt.
    async fn audit(&self) -> std::result::Result<(), TransactionError> {
        Transaction::run(async |txn| {
            let mut entries = self.maps[0].within(&txn).entries().await?;
            entries.extend(self.maps[1].within(&txn).entries().await?);
            entries.retain(|(key, _)| *key != CLEARING);
            assert_eq!(
                (entries.len() as u64, sum(&entries)),
                (ACCOUNTS, TOTAL),
                "an audit has read {entries:?}"
            );
            assert!(entries.iter().all(|(_, balance)| *balance >= 0), "an account is overdrawn: {entries:?}");
            Ok(())
        })
        .await
    }
}

fn sum(entries: &[(u64, i64)]) -> i64 {
    entries.iter().map(|(_, balance)| balance).sum()
}

fn random(limit: u64) -> u64 {
    RandomState::new().hash_one(()) % limit
}

/// Runs a teller until it is killed. It has one transaction in progress at a time.
pub(crate) async fn teller(servers: &str, pause: Duration) -> Result {
    let bank = Bank::open(&connect(servers).await?).await?;
    loop {
        let from = random(ACCOUNTS);
        let to = (from + 1 + random(ACCOUNTS - 1)) % ACCOUNTS;
        let result = match random(4) {
            0 => bank.audit().await.map(|()| AUDIT),
            _ => bank.transfer(from, to, 1 + random(500) as i64).await.map(|()| TRANSFER),
        };
        let line = result.unwrap_or_else(|error| {
            eprintln!("a teller: {error}");
            if error.is_not_done() { NOT_DONE } else { UNKNOWN }
        });
        println!("{line}");
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }
}

#[derive(Default)]
struct ViewCounts {
    reads: AtomicU64,
    /// Reads that differ from the one before.
    changes: AtomicU64,
}

/// Reads the views in a tight loop, until one is wrong.
fn read_views(views: &[MapView<u64, i64>; 2], pause: Duration, counts: &ViewCounts) -> Result {
    let mut last = [Vec::new(), Vec::new()];
    loop {
        let begin = Instant::now();
        while begin.elapsed() < BURST {
            for (view, last) in views.iter().zip(&mut last) {
                let entries = view.entries()?;
                if sum(&entries) != TOTAL / 2 {
                    return Err(format!("a view has the sum {}: {entries:?}", sum(&entries)).into());
                }
                counts.reads.fetch_add(1, Relaxed);
                counts.changes.fetch_add(u64::from(entries != *last), Relaxed);
                *last = entries;
            }
        }
        thread::sleep(pause);
    }
}

/// Runs the bank. Tellers pause after each transaction, and the reader of the views after each burst.
pub(crate) async fn run(binary: &Path, length: Duration, pause: Duration) -> Result {
    let mut cluster = Cluster::start(binary, 3, &["--snapshot-log-bytes", "256KiB"])?;
    let servers = cluster.addresses().join(",");
    let bank = Bank::open(&connect(&servers).await?).await?;
    bank.fill().await?;
    let views = [bank.maps[0].view().await?, bank.maps[1].view().await?];
    let counts = Arc::new(ViewCounts::default());
    let viewer = thread::spawn({
        let counts = counts.clone();
        move || read_views(&views, pause, &counts)
    });
    let mut tellers = Clients::start(TELLERS, &["teller", &servers, &pause.as_millis().to_string()])?;
    let summary = |tellers: &Clients, leaders: u64| {
        let [transfers, audits, not_done, unknown] =
            [TRANSFER, AUDIT, NOT_DONE, UNKNOWN].map(|line| tellers.count(line));
        let [reads, changes] = [&counts.reads, &counts.changes].map(|count| count.load(Relaxed));
        format!(
            "{transfers} transfers, {audits} audits, {not_done} not done, {unknown} unknown; \
             {reads} reads of views, {changes} with a change; killed {} tellers and {leaders} leaders",
            tellers.kills
        )
    };

    let begin = Instant::now();
    let mut leaders = 0;
    let mut progress = ([0; 3], begin);
    for step in (1_u64..).take_while(|_| begin.elapsed() < length && !viewer.is_finished()) {
        sleep(STEP).await;
        tellers.replace_oldest()?;
        if step.is_multiple_of(LEADER_STEPS) {
            kill_leader(&mut cluster).await?;
            leaders += 1;
        }
        if step.is_multiple_of(3 * LEADER_STEPS) {
            println!("{:4} s: {}", begin.elapsed().as_secs(), summary(&tellers, leaders));
        }
        let now = [tellers.count(TRANSFER), tellers.count(AUDIT), counts.changes.load(Relaxed)];
        if now.iter().zip(progress.0).all(|(now, before)| *now > before) {
            progress = (now, Instant::now());
        } else if progress.1.elapsed() > STALL {
            return Err(format!("transfers, audits or views make no progress: {now:?}").into());
        }
    }
    tellers.kill_all()?;
    bank.audit().await?;
    if viewer.is_finished() {
        return viewer.join().map_err(|_| "the reader of the views has panicked")?;
    }
    println!("{}", summary(&tellers, leaders));
    check_transfers(bank.transfers.get().await?.cast_unsigned(), &tellers)?;
    Ok(cluster.stop().await?)
}

/// Checks that each acknowledged transfer was applied, and none twice. A killed teller may have one under
/// way.
fn check_transfers(applied: u64, tellers: &Clients) -> Result {
    let acknowledged = tellers.count(TRANSFER);
    let possible = acknowledged..=acknowledged + tellers.count(UNKNOWN) + tellers.kills;
    if acknowledged == 0 || !possible.contains(&applied) {
        return Err(format!("{applied} transfers were applied, but the tellers know of {possible:?}").into());
    }
    println!(
        "the sum was {TOTAL} in each audit and {} in each view; {applied} transfers were applied",
        TOTAL / 2
    );
    Ok(())
}
