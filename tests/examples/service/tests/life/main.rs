//! Runs the example as real processes while its instances are added, replaced, killed and restarted. No step
//! needs an operator's command.

#![allow(clippy::unwrap_used, reason = "a test that can't go on fails")]

mod fleet;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use atomix::Atomix;
use atomix_cli::cluster::until;
use rustix::process::Signal;
use tokio::time::sleep;

use crate::fleet::{Fleet, LIMIT, Place, Targets, command, request};

const QUICK_REPLACEMENT: &str = "replace-after = \"2s\"";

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
            sleep(Duration::from_millis(test_sizes::pick(40, 2))).await;
        }
    }

    /// Waits for further sales. Returns the number of all.
    async fn more(&self) -> usize {
        let count = || self.0.lock().unwrap().len();
        let wanted = count() + test_sizes::pick(5, 20);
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

/// Starts three instances, and runs the steps under writes and a held lock. Both must outlast them.
async fn under_load(settings: &str, steps: impl AsyncFnOnce(&mut Fleet, &Sales)) {
    let mut fleet = Fleet::new(settings);
    fleet.add(3).await;
    let sales = Sales::default();
    let buyer = tokio::spawn(sales.clone().buy(fleet.targets.clone()));
    let first = Vec::from_iter(fleet.places().into_iter().map(|place| place.address));
    let holder = Atomix::builder().session_timeout(2 * LIMIT).connect(first).await.unwrap();
    let guard = holder.lock("/audit").await.unwrap().lock().await.unwrap();
    let audits = holder.map::<String, u32>("/audits").await.unwrap();

    Box::pin(steps(&mut fleet, &sales)).await;

    buyer.abort();
    audits.fenced(&guard).put("done", &1).await.expect("the lock was held throughout");
    let web = &fleet.voters().await[0].web;
    let (_, buyers) = request(web, "GET /tickets", "").await.unwrap();
    let buyers = Vec::from_iter(buyers.lines());
    let (status, _) = request(web, "GET /metrics", "").await.unwrap();
    assert_eq!(status, 404, "the public address serves the metrics");
    let sales = sales.0.lock().unwrap();
    for Sale { buyer, ticket, .. } in &*sales {
        assert_eq!(buyers.get(ticket - 1), Some(&buyer.as_str()), "ticket {ticket}");
    }
    println!("all {} acknowledged writes are there, and the lock is still held", sales.len());
}

/// Scales from three instances to `most` and back, replaces each `rounds` times, loses `losses` machines, and stops
/// and starts all.
async fn live(fleet: &mut Fleet, sales: &Sales, most: usize, rounds: usize, losses: usize) {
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
}

/// Drains, scales and kills instances whose disks don't last: once beginning with the leader, and once with the
/// followers.
async fn live_without_disks(fleet: &mut Fleet, sales: &Sales) {
    for (turn, order) in ["the leader first", "the followers first"].into_iter().enumerate() {
        let in_order = |mut voters: Vec<Place>| {
            voters.rotate_left(turn);
            voters
        };
        let voters = in_order(fleet.voters().await);
        let drain = async {
            let ended = fleet.signal(&voters[..2], Signal::TERM);
            fleet.add(2).await;
            ended.await;
        };
        sales.during(&format!("two of three are drained at once, {order}"), drain).await;

        let voters = in_order(fleet.voters().await);
        sales.during(&format!("3 to 1, {order}"), fleet.end(&voters[..2], Signal::TERM)).await;
        sales.during("1 to 3", fleet.add(2)).await;

        let rollout = async {
            // Only `/ready` of the new instance holds the next kill back.
            for old in in_order(fleet.voters().await) {
                fleet.add(1).await;
                fleet.end(&[old], Signal::KILL).await;
            }
        };
        sales.during(&format!("a gated rollout by SIGKILL, {order}"), rollout).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_life() {
    under_load(QUICK_REPLACEMENT, async |fleet, sales| live(fleet, sales, 5, 1, 1).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes half a minute"]
async fn a_long_life() {
    under_load(QUICK_REPLACEMENT, async |fleet, sales| live(fleet, sales, 9, 3, 5).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes the time in which six dead voters are replaced"]
async fn a_life_without_lasting_disks() {
    // A new instance starts much faster than a vote moves, so the rollout fails unless `/ready` waits.
    under_load("ephemeral-disk = true\nreplace-after = \"8s\"", live_without_disks).await;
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

#[tokio::test]
async fn a_network_address_without_tls_is_refused_with_the_names_of_the_variables() {
    for variable in ["ATOMIX_LISTEN", "ATOMIX_HTTP"] {
        let folder = tempfile::tempdir().unwrap();
        let mut command = command();
        command.envs([
            ("ATOMIX_LISTEN", "127.0.0.1:0"),
            ("ATOMIX_SEEDS", "127.0.0.1:1"),
            (variable, "0.0.0.0:0"),
        ]);
        let output = command.env("ATOMIX_DATA_DIR", folder.path()).output().await.unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success());
        assert!(said.contains("ATOMIX_TLS_CA_KEY") && said.contains("ATOMIX_INSECURE"), "{said}");
    }
}

#[tokio::test]
async fn a_variable_without_effect_gets_one_warning_with_or_without_a_log() {
    let variables = [
        ("ATOMIX_LOG", "debug"),
        ("ATOMIX_LOG_FORMAT", "json"),
        ("ATOMIX_CLUSTER", "shop"),
        ("ATOMIX_LABEL", "shop"),
        ("ATOMIX_DATADIR", "d"),
        ("ATOMIX_PRIORITY", "1"),
    ];
    for (filter, expected) in [("info", [variables.len(), 0]), ("off", [0, variables.len()])] {
        // Without `listen`, the program ends after its warnings.
        let own = [("SHOP_LISTEN", "127.0.0.1:0"), ("ATOMIX_SEEDS", "127.0.0.1:1"), ("RUST_LOG", filter)];
        let output = command().envs(own).envs(variables).output().await.unwrap();
        let said = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert_eq!(said.each_ref().map(|text| text.matches("has no effect").count()), expected, "{said:?}");
    }
}
