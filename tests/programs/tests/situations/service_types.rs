//! Checks that the API's types fit a service, which reads them from text and returns them as JSON.

use std::fmt::{Debug, Display};
use std::str::FromStr;
use std::time::Duration;

use atomix::queue::{Schedule, TaskOptions};
use atomix::{
    DistributedTaskQueue, Error, Fencing, FencingToken, NotDone, ParseError, QueueSettings, Rate, SessionEnd,
    Token, Version,
};
use atomix_sim::Result;
use serde_json::{json, to_value};

#[track_caller]
fn assert_round_trip<T: FromStr<Err = ParseError> + Display + Debug + PartialEq>(value: T) {
    assert_eq!(value.to_string().parse(), Ok(value));
}

#[tokio::test]
async fn what_is_displayed_can_be_parsed() -> Result {
    let atomix = atomix_sim::atomix().await;
    let guard = atomix.lock("/lock").await?.lock().await?;
    assert_round_trip(guard.token());
    assert_round_trip(guard.fencing_token());
    assert_round_trip(Version::from(guard.fencing_token().token));
    assert_round_trip(atomix.session().await?.id());
    assert_round_trip(Rate::per_hour(5));
    assert_round_trip(Rate::new(7, Duration::from_millis(1_500)).with_burst(2));
    for (text, displayed) in [
        ("every 10m", "every 600s"),
        ("every 250ms", "every 250ms"),
        ("30 2 * * * in Europe/Berlin", "30 2 * * * in Europe/Berlin"),
    ] {
        assert_eq!(text.parse::<Schedule>()?.to_string(), displayed);
    }
    Ok(())
}

#[test]
fn invalid_text_is_rejected() {
    for text in ["", "10", "0/s", "10/0s", "10/s burst 0", "10/400d", "-1/s", "10/s burst"] {
        assert!(text.parse::<Rate>().is_err(), "{text}");
    }
    for text in ["", "every 0s", "every 10", "30 2 * * *", "*/90 * * * * in UTC", "30 2 * * * in Mars"] {
        assert!(text.parse::<Schedule>().is_err(), "{text}");
    }
    assert!("12".parse::<FencingToken>().is_err() && "1.2".parse::<Token>().is_err());
    let error = Error::from("x".parse::<Version>().expect_err("it is no number"));
    assert!(error.is_not_done() && error.to_string().starts_with("\"x\" is not a valid version"), "{error}");
}

#[tokio::test]
async fn results_can_be_returned_as_json() -> Result {
    let atomix = atomix_sim::atomix().await;
    let map = atomix.map::<u8, u8>("/map").await?;
    let mut changes = map.watch().await?;
    map.put(&1, &2).await?;
    let entry = map.get_versioned(&1).await?.expect("it was written");
    let expected = json!({ "value": 2, "version": entry.version.index().0 });
    assert_eq!(to_value(entry)?, expected);
    assert_eq!(to_value(changes.next().await?)?, json!({ "Added": { "key": 1, "entry": expected } }));
    let decision = atomix.rate_limiter("/limit", Rate::per_hour(3)).await?.try_acquire("key", 1).await?;
    assert_eq!(to_value(decision)?["remaining"], 2);

    let tasks = atomix.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    let id = tasks.submit_with(&7, TaskOptions::new()).await?.id;
    assert_eq!(to_value(tasks.get(id).await?)?["task"], json!({ "Ok": 7 }));
    let misread: DistributedTaskQueue<Vec<u8>> = atomix.get("/tasks").await?;
    assert!(to_value(misread.get(id).await?)?["task"]["Err"].is_string());
    Ok(())
}

#[test]
fn a_client_that_outlives_its_runtime_says_so() -> Result {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    for recovers in [true, false] {
        let (open, closed, map, lock) = runtime()?.block_on(async {
            let cluster = atomix::Cluster::dev(1).await?;
            let builder = cluster.client_builder();
            let builder = if recovers { builder.wait_for_recovery() } else { builder.end_with_session() };
            let (open, closed) = (builder.connect(cluster.addresses()).await?, cluster.client().await?);
            closed.close().await?;
            let (map, lock) = (open.map::<u8, u8>("/map").await?, open.lock("/lock").await?);
            Ok::<_, Error>((open, closed, map, lock))
        })?;
        runtime()?.block_on(async {
            let errors = [
                map.put(&1, &1).await.err().map(Error::from),
                map.get(&1).await.err().map(Error::from),
                lock.lock().await.err().map(Error::from),
                open.long("/long").await.err(),
            ];
            assert_eq!(errors.to_vec(), vec![Some(NotDone::RuntimeShutDown.into()); 4]);
            assert_eq!(open.session_end(), Some(SessionEnd::RuntimeShutDown));
            assert_eq!(closed.long("/long").await.err(), Some(NotDone::SessionEnded.into()));
        });
    }
    Ok(())
}
