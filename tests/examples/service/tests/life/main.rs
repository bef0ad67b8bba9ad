//! The example as real processes, through the life of a service. No step uses a command of an operator.

#![allow(clippy::unwrap_used, reason = "a test that can't go on fails")]

mod fleet;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use atomix::Atomix;
use atomix_cli::cluster::until;
use rustix::process::Signal;
use tokio::time::sleep;

use crate::fleet::{Fleet, LIMIT, Targets, command, request};

/// An acknowledged write.
struct Sale {
    at: Instant,
    buyer: String,
    ticket: usize,
}

#[derive(Clone, Default)]
struct Sales(Arc<Mutex<Vec<Sale>>>);

impl Sales {
    /// Buys one ticket after another, from each instance in turn.
    async fn buy(self, targets: Targets) {
        for number in 0.. {
            let web = {
                let targets = targets.lock().unwrap();
                targets.get(number % targets.len().max(1)).cloned()
            };
            let buyer = format!("buyer-{number}");
            if let Some(web) = web
                && let Some((200, ticket)) = request(&web, "POST /tickets", &buyer).await
            {
                self.0.lock().unwrap().push(Sale {
                    at: Instant::now(),
                    buyer,
                    ticket: ticket.parse().unwrap(),
                });
            }
            sleep(Duration::from_millis(2)).await;
        }
    }

    /// Waits for further sales. Returns the number of all.
    async fn more(&self) -> usize {
        let count = || self.0.lock().unwrap().len();
        let wanted = count() + 20;
        until("more sales", LIMIT, async || (count() >= wanted).then(count)).await.unwrap()
    }

    /// Runs a step between sales, and prints their longest pause.
    async fn during(&self, name: &str, step: impl Future<Output = ()>) {
        let first = self.more().await - 1;
        step.await;
        let end = self.more().await;
        let pause = self.0.lock().unwrap()[first..end].windows(2).map(|pair| pair[1].at - pair[0].at).max();
        println!("{name}: {} writes, longest pause {:.0?}", end - first, pause.unwrap());
    }
}

/// Scales from three instances to `most` and back, replaces each `rounds` times, loses `losses` machines, and stops
/// and starts all.
async fn live(most: usize, rounds: usize, losses: usize) {
    let mut fleet = Fleet::new();
    fleet.add(3).await;
    let sales = Sales::default();
    let buyer = tokio::spawn(sales.clone().buy(fleet.targets.clone()));
    let first = Vec::from_iter(fleet.places().into_iter().map(|place| place.address));
    let holder = Atomix::builder().session_timeout(2 * LIMIT).connect(first).await.unwrap();
    let guard = holder.lock("/audit").await.unwrap().lock().await.unwrap();
    let audits = holder.map::<String, u32>("/audits").await.unwrap();

    sales.during(&format!("3 to {most} instances"), fleet.add(most - 3)).await;
    let oldest = fleet.places()[..most - 3].to_vec();
    sales.during(&format!("{most} to 3, the oldest at once"), fleet.end(&oldest, Signal::TERM)).await;
    for round in 1..=rounds {
        let deployment = async {
            for old in fleet.voters().await {
                fleet.add(1).await;
                fleet.end(&[old], Signal::TERM).await;
            }
        };
        sales.during(&format!("deployment {round}, with new addresses and empty disks"), deployment).await;
    }
    for loss in 0..losses {
        let victim = fleet.voters().await[loss % 2].clone();
        let replacement = async {
            fleet.end(&[victim], Signal::KILL).await;
            fleet.add(1).await;
            fleet.voters().await;
        };
        sales
            .during(["the leader is killed for good", "a follower is killed for good"][loss % 2], replacement)
            .await;
    }
    let all = fleet.places();
    let restart = async {
        fleet.end(&all, Signal::TERM).await;
        fleet.start(&all).await;
    };
    sales.during("all are stopped and started", restart).await;

    buyer.abort();
    audits.fenced(&guard).put("done", &1).await.expect("the lock was held throughout");
    let web = &fleet.voters().await[0].web;
    let (_, buyers) = request(web, "GET /tickets", "").await.unwrap();
    let buyers = Vec::from_iter(buyers.lines());
    let (_, metrics) = request(web, "GET /metrics", "").await.unwrap();
    assert!(metrics.contains("atomix_failure_tolerance"), "{metrics}");
    let sales = sales.0.lock().unwrap();
    for Sale { buyer, ticket, .. } in &*sales {
        assert_eq!(buyers.get(ticket - 1), Some(&buyer.as_str()), "ticket {ticket}");
    }
    println!("all {} acknowledged writes are there, and the lock is still held", sales.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_life() {
    live(5, 1, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes half a minute"]
async fn a_long_life() {
    live(9, 3, 5).await;
}

#[tokio::test]
async fn missing_and_mistyped_settings_name_their_variables() {
    let variables =
        [("SHOP_LISTEN", "127.0.0.1:0"), ("ATOMIX_LISTEN", "127.0.0.1:0"), ("ATOMIX_DATA_DIR", "d")];
    let output = command().envs(variables).env("ATOMIX_SEED", "a:1").output().await.unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!output.status.success());
    assert!(said.contains("did you mean ATOMIX_SEEDS?") && said.contains("set ATOMIX_SEEDS"), "{said}");
}
