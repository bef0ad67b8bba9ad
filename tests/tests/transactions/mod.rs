//! Tests transactions on whole clusters. Their permissions are tested in `security`.

mod known_bugs;
#[path = "../../programs/tests/situations/transactions/rival.rs"]
mod rival;
mod servers;
mod sessions;

use std::time::Duration;

type Test<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// Repeats a check until it returns `true`.
async fn until(mut check: impl AsyncFnMut() -> Test<bool>) -> Test {
    let repeated = async {
        while !check().await? {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    };
    tokio::time::timeout(Duration::from_secs(30), repeated).await?
}
