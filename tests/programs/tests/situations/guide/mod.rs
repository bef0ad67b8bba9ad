//! Tests the guide's example programs, and checks that the tested code matches the guide exactly.

mod add_up;
mod bad_day;
mod consumer;
mod mailer;
mod transfer;

use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomix::DistributedTaskQueue;
use atomix::queue::Outcome;
use atomix_programs::{coarse_if_small, simulate};

use self::mailer::Job;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

#[test]
fn the_guide_has_these_programs() {
    let transactions = include_str!("../../../../../docs/guide/transactions.md");
    assert!(
        transactions.contains(include_str!("transfer.rs"))
            && transactions.contains(include_str!("add_up.rs"))
    );
    assert!(include_str!("../../../../../docs/guide/task-queues.md").contains(include_str!("mailer.rs")));
    assert!(include_str!("../../../../../docs/guide/shards.md").contains(include_str!("consumer.rs")));
}

#[test]
fn the_mail_sender_retries_and_sends_one_digest_each_night() {
    simulate(&[], 1, |world| {
        coarse_if_small(world);
        world.cluster(1);
        let tried = Arc::new(Mutex::new(Vec::new()));
        let outbox = tried.clone();
        world.processes(["one", "two"], async move |process| {
            let outbox = outbox.clone();
            let send = async move |to: String, _| {
                let mut outbox = outbox.lock().unwrap();
                outbox.push(to);
                if outbox.len() <= 2 { Err(io::ErrorKind::ConnectionRefused.into()) } else { Ok(()) }
            };
            let atomix = process.atomix().await?;
            Ok(mailer::serve(&atomix, send, pending::<()>()).await?)
        });
        world.run_for(3 * SECOND);
        world.complete("shop", 60 * SECOND, async |process| {
            let jobs: DistributedTaskQueue<Job> = process.atomix().await?.get("/mails").await?;
            for (to, outcome) in [("ada@example.org", Outcome::Done), ("ada", Outcome::Dead)] {
                assert_eq!(
                    jobs.submit_and_wait(&Job::Mail { to: to.into(), text: "hello".into() }).await?,
                    outcome
                );
            }
            Ok(())
        });
        // The simulation begins at 9:00 in Berlin.
        for (hours, digests) in [(17, 0), (18, 1), (41, 1), (42, 2)] {
            ["one", "two"].into_iter().for_each(|name| world.set_wall_clock_ahead(name, hours * HOUR));
            world.run_for(10 * SECOND);
            assert_eq!(tried.lock().unwrap()[3..], vec!["team@example.org"; digests], "after {hours} hours");
        }
    });
}
