//! Tests a semaphore whose number of permits changes while they are held.

use std::cell::Cell;

use atomix::{Atomix, DistributedSemaphore, LockError};
use atomix_programs::simulate_known;
use atomix_sim::{Result, mark};

use crate::coordination::client::{Client, exercise, expect};
use crate::coordination::guards::Grants;

#[rustfmt::skip]
const MARKS: &[&str] = &[
    "semaphore.set_permits", "semaphore.open_as_is", "semaphore opened with a former number",
    "more held than permits", "too many", "permit.run", "permit.release",
];
const PATH: &str = "/semaphore";
/// The number with which the semaphore is created. No program sets it, so it shows a semaphore that has lost
/// its number.
const INITIAL: u32 = 5;
/// Greatest number that programs set.
const MOST: u32 = 4;

#[test]
fn permits_change_while_they_are_held() {
    simulate_known(MARKS, 10, &[22], |world| {
        let model = Model { grants: Grants::new("semaphore", INITIAL), was_set: Cell::new(false) };
        exercise(world, model, program, audit);
    });
}

struct Model {
    grants: Grants,
    /// Whether a `set_permits` has succeeded.
    was_set: Cell<bool>,
}

async fn program(client: &Client, model: &Model) -> Result {
    let was_set = model.was_set.get();
    let semaphore = if client.one_in(2) {
        client.atomix.semaphore_as_is(PATH, INITIAL).await.inspect(|_| mark("semaphore.open_as_is"))?
    } else {
        let semaphore = client.atomix.semaphore(PATH, INITIAL).await?;
        if was_set {
            mark("semaphore opened with a former number");
        }
        semaphore
    };
    let activities = async {
        tokio::join!(
            client.repeat("first holder", async || acquire(client, model, &semaphore).await),
            client.repeat("second holder", async || acquire(client, model, &semaphore).await),
            client.repeat("resizing", async || resize(client, model, &semaphore).await),
        )
    };
    client.run(activities).await
}

/// Checks that the number was kept, and that all permits are back.
async fn audit(atomix: &Atomix, _: &Model) -> Result {
    let found = atomix.semaphore(PATH, INITIAL).await?.inspect().await?;
    assert!(found.permits <= MOST, "the number is lost: {found:?}");
    expect("semaphore", (found.available, found.waiting), (found.permits, 0))
}

async fn resize(client: &Client, model: &Model, semaphore: &DistributedSemaphore) -> Result {
    let was_set = model.was_set.get();
    let permits = client.random(0..u64::from(MOST) + 1) as u32;
    let Some(former) = client.impatiently(semaphore.set_permits(permits)).await.transpose()? else {
        return Ok(());
    };
    assert!(former <= MOST || !was_set, "the number is lost");
    model.was_set.set(true);
    mark("semaphore.set_permits");

    let found = semaphore.inspect().await?;
    let held: u32 = found.holders.iter().map(|(_, permits)| permits).sum();
    assert_eq!(found.available, found.permits.saturating_sub(held), "{found:?}");
    if held > found.permits {
        mark("more held than permits");
    }
    Ok(())
}

async fn acquire(client: &Client, model: &Model, semaphore: &DistributedSemaphore) -> Result {
    let permits = 1 + client.random(0..3) as u32;
    match client.impatiently(semaphore.acquire(permits)).await {
        Some(Ok(permit)) => model.grants.shared(permits, permit).hold(client, async |_| Ok(())).await,
        Some(Err(LockError::TooMany)) => {
            mark("too many");
            Ok(())
        }
        Some(Err(error)) => Err(error.into()),
        None => Ok(()),
    }
}
