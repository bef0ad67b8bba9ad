//! Runs the event loop as a task on the application's runtime. The same task runs the state machine's calls,
//! so a slow call blocks the loop.

use std::convert::Infallible;

use tokio::time::sleep;

use super::{announce_end, reason_of};
use crate::ServerError;
use crate::driver::Driver;

pub(super) fn run(mut driver: Driver) {
    let report = driver.report.clone();
    let running = tokio::spawn(async move {
        let Err(reason) = iterations(&mut driver).await;
        Box::pin(driver.close(&reason)).await;
        reason
    });
    tokio::spawn(async move { announce_end(&report, &running.await.unwrap_or_else(reason_of)) });
}

async fn iterations(driver: &mut Driver) -> Result<Infallible, ServerError> {
    loop {
        driver.begin_iteration()?;
        while let Some(call) = driver.next_call() {
            let returned = call.run();
            // On real threads, a standby thread keeps the event loop running during a slow call. A simulator
            // has no such thread, so imitate it by running the loop for the call's simulated duration.
            let time = driver.host.simulated_call_time();
            if !time.is_zero() {
                tokio::select! {
                    biased;
                    () = sleep(time) => {}
                    reason = driver.run_during_call() => return Err(reason),
                }
            }
            driver.finish_call(returned);
        }
        driver.end_iteration()?;
        driver.wait().await?;
    }
}
