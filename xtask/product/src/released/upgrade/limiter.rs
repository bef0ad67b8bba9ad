//! Keeps a rate limiter under load during an upgrade, and checks its bound (L34).

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use super::{PAUSE, progress_of};
use crate::released::client::Client;
use crate::task::Result;

const PATH: &str = "/limiter";
/// The permits per hour of each key. The first key has calls waiting in line throughout. The second one stays
/// empty, which exposes any step of the upgrade that refills a bucket.
const LIMITS: [u32; 2] = [3_600, 1];
const BURST: u32 = 4;

/// A command that asked for one permit.
struct Call {
    limit: u32,
    start: Instant,
    end: Instant,
    is_permitted: bool,
}

/// The calls of all clients, in the order in which they ended.
#[derive(Default)]
pub(super) struct Load(RefCell<Vec<Call>>);

impl Load {
    /// Has a client ask for the permits of each key in turn, until the upgrade is done.
    pub(super) async fn run(&self, client: &Client<'_>, done: &Cell<bool>) -> Result<()> {
        for limit in LIMITS.into_iter().cycle().take_while(|_| !done.get()) {
            let command = format!("rate-limiter acquire --rate {limit}/h --burst {BURST} --wait 3s");
            let start = Instant::now();
            let output = client.outcome(&command, &[PATH, &limit.to_string()]).await?;
            let is_permitted = output.status.success();
            let is_rejected = String::from_utf8_lossy(&output.stderr).contains("reached its rate limit");
            ensure!(is_permitted || is_rejected, "`{command}`: {output:?}");
            self.0.borrow_mut().push(Call { limit, start, end: Instant::now(), is_permitted });
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Waits until each key has had a few more calls.
    pub(super) async fn progress(&self) -> Result<()> {
        progress_of("calls to the limiter", &self.0, 4 * LIMITS.len()).await
    }

    /// Checks the bound for every interval, and returns the number of permitted calls.
    pub(super) fn check(&self) -> Result<usize> {
        let calls = self.0.borrow();
        let permitted = || calls.iter().filter(|call| call.is_permitted);
        for first in permitted() {
            let later = permitted().filter(|call| call.limit == first.limit && call.start >= first.start);
            for (permits, last) in (1_u32..).zip(later) {
                let interval = last.end - first.start + Duration::from_millis(1);
                let bound = f64::from(BURST) + f64::from(first.limit) * interval.as_secs_f64() / 3_600.0;
                ensure!(
                    f64::from(permits) <= bound,
                    "the limiter gave {permits} permits in {interval:?}, but its bound is {bound:.1}"
                );
            }
        }
        for limit in LIMITS {
            let permits = permitted().filter(|call| call.limit == limit).count();
            ensure!(permits >= BURST as usize, "a limit of {limit} per hour gave only {permits} permits");
        }
        Ok(permitted().count())
    }
}
