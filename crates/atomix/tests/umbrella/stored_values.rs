//! Tests what each way of writing a map or value keeps of the stored entry, and that errors don't show it.

#![cfg(all(feature = "collections", feature = "variables"))]

use std::error::Error;
use std::time::Duration;

use atomix::{Atomix, Cluster, MapError, Transaction, Ttl};
use serde::{Deserialize, Serialize};
use tokio::try_join;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

#[derive(Serialize, Deserialize)]
struct User {
    logins: u32,
}

#[derive(Serialize, Deserialize)]
struct NewerUser {
    logins: u32,
    blocked_because: Option<String>,
}

const OLD: User = User { logins: 1 };
const NEXT: User = User { logins: 2 };
const HOUR: Duration = Duration::from_hours(1);

fn newer() -> NewerUser {
    NewerUser { logins: 1, blocked_because: Some("chargeback".into()) }
}

/// Ways to overwrite an entry that expires in an hour. Each comes with whether the entry keeps its unknown
/// field, and with the number of hours that it has left afterward.
const CASES: &[(&str, bool, Option<u64>)] = &[
    ("update", true, Some(1)),
    ("update with a TTL", true, Some(2)),
    ("update in a transaction", true, Some(1)),
    ("concurrent updates", true, Some(1)),
    ("compare values", true, None),
    ("compare versions", false, None),
    ("overwrite", false, None),
    ("transaction", true, None),
    ("transaction that reads a version", true, None),
    ("transaction that writes twice", true, None),
    ("transaction that requires the value", true, None),
    ("transaction that reads the field", false, None),
    ("transaction that only requires a version", false, None),
    ("transaction that first clears", false, None),
];
const MAP_CASES: &[(&str, bool, Option<u64>)] = &[
    ("transaction that reads a range", true, None),
    ("transaction that reads its own write", false, None),
    ("transaction that first removes", false, None),
    ("transaction that reads another key", false, None),
    ("copy", true, None),
];

#[tokio::test(start_paused = true)]
async fn a_write_keeps_the_deadline_and_unknown_fields_only_where_it_should() -> Outcome {
    let cluster = Cluster::dev(1).await?;
    let atomix = cluster.client().await?;
    let seen = |case, (user, ttl): (Option<NewerUser>, Ttl)| {
        let user = user.filter(|user| user.logins == 2).expect(case);
        (case, user.blocked_because.is_some(), ttl.remaining().map(|left| left.as_secs().div_ceil(3_600)))
    };
    for expected in CASES.iter().chain(MAP_CASES) {
        assert_eq!(seen(expected.0, Box::pin(write_map(&atomix, expected.0)).await?), *expected);
    }
    for expected in CASES {
        assert_eq!(seen(expected.0, Box::pin(write_value(&atomix, expected.0)).await?), *expected);
    }
    Ok(())
}

async fn write_map(atomix: &Atomix, case: &str) -> Outcome<(Option<NewerUser>, Ttl)> {
    let new = atomix.map::<u8, NewerUser>("/users").await?;
    let old = atomix.map::<u8, User>("/users").await?;
    new.put_for(&0, &newer(), HOUR).await?;
    new.put(&1, &newer()).await?;
    let version = old.get_versioned(&0).await?.ok_or("no user")?.version;
    let txn = Transaction::new();
    let within = old.within(&txn);
    match case {
        "update" => _ = old.update(&0, |_| Some(NEXT)).await?,
        "update with a TTL" => _ = old.with_ttl(2 * HOUR).update(&0, |_| Some(NEXT)).await?,
        "update in a transaction" => _ = within.update(&0, |_| Some(NEXT)).await?,
        "concurrent updates" => _ = try_join!(old.update(&0, |_| Some(OLD)), old.update(&0, |_| Some(NEXT)))?,
        "compare values" => assert!(old.replace_value(&0, &OLD, &NEXT).await?),
        "compare versions" => assert!(old.replace_if(&0, version, &NEXT).await?.is_some()),
        "overwrite" => _ = old.put(&0, &NEXT).await?,
        "copy" => {
            let source = atomix.map::<u8, NewerUser>("/source").await?;
            source.put(&0, &NewerUser { logins: 2, ..newer() }).await?;
            old.copy_from(&atomix.map("/source").await?).await?.finish().await?;
        }
        "transaction that reads a range" => _ = within.entries().await?,
        "transaction that reads its own write" => _ = within.put(&0, &OLD).entries().await?,
        "transaction that reads another key" => _ = within.get(&1).await?,
        "transaction that reads a version" => _ = within.get_versioned(&0).await?,
        "transaction that reads the field" => _ = new.within(&txn).get(&0).await?,
        "transaction that only requires a version" => _ = within.require_version(&0, version),
        "transaction that requires the value" => _ = within.require_value(&0, &OLD),
        _ => _ = within.get(&0).await?,
    }
    match case {
        "transaction that writes twice" => _ = within.put(&0, &OLD),
        "transaction that first removes" => _ = within.remove(&0),
        "transaction that first clears" => _ = within.clear(),
        _ => {}
    }
    if case.starts_with("transaction") {
        within.put(&0, &NEXT);
    }
    txn.commit().await?;
    Ok((new.get(&0).await?, new.ttl(&0).await?))
}

async fn write_value(atomix: &Atomix, case: &str) -> Outcome<(Option<NewerUser>, Ttl)> {
    let new = atomix.value::<NewerUser>("/user").await?;
    let old = atomix.value::<User>("/user").await?;
    new.set_for(&newer(), HOUR).await?;
    let version = old.get_versioned().await?.ok_or("no user")?.version;
    let txn = Transaction::new();
    let within = old.within(&txn);
    match case {
        "update" => _ = old.update(|_| Some(NEXT)).await?,
        "update with a TTL" => _ = old.with_ttl(2 * HOUR).update(|_| Some(NEXT)).await?,
        "update in a transaction" => _ = within.update(|_| Some(NEXT)).await?,
        "concurrent updates" => _ = try_join!(old.update(|_| Some(OLD)), old.update(|_| Some(NEXT)))?,
        "compare values" => assert!(old.compare_and_set(Some(&OLD), Some(&NEXT)).await?),
        "compare versions" => assert!(old.replace_if(version, &NEXT).await?.is_some()),
        "overwrite" => old.set(&NEXT).await?,
        "transaction that reads a version" => _ = within.get_versioned().await?,
        "transaction that reads the field" => _ = new.within(&txn).get().await?,
        "transaction that only requires a version" => _ = within.require_version(version),
        "transaction that requires the value" => _ = within.require_value(&OLD),
        _ => _ = within.get().await?,
    }
    match case {
        "transaction that writes twice" => _ = within.set(&OLD),
        "transaction that first clears" => _ = within.clear(),
        _ => {}
    }
    if case.starts_with("transaction") {
        within.set(&NEXT);
    }
    txn.commit().await?;
    Ok((new.get().await?, new.ttl().await?))
}

#[tokio::test(start_paused = true)]
async fn the_watch_of_a_value_sees_every_update() -> Outcome {
    let cluster = Cluster::dev(1).await?;
    let count = cluster.client().await?.value::<u32>("/count").await?;
    let mut values = count.watch().await?;
    let add = || count.update(|count| Some(count.unwrap_or(0) + 1));
    try_join!(add(), add(), add())?;
    for expected in [None, Some(1), Some(2), Some(3)] {
        assert_eq!(values.next().await?, expected);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn errors_name_the_entry_but_do_not_show_it() -> Outcome {
    const SECRET: &str = "key-5f1d9c07e2";
    #[derive(Debug, Serialize, Deserialize)]
    struct Account<T> {
        api_key: T,
    }

    let cluster = Cluster::dev(1).await?;
    let atomix = cluster.client().await?;
    let account = || Account { api_key: SECRET.to_owned() };
    atomix.map::<String, Account<String>>("/map").await?.put("acme", &account()).await?;
    atomix.value::<Account<String>>("/value").await?.set(&account()).await?;
    atomix.set::<Account<String>>("/set").await?.add(&account()).await?;
    let pairs = atomix.multimap::<String, Account<String>>("/multimap").await?;
    pairs.put("acme", &account()).await?;

    let map = atomix.map::<String, Account<u32>>("/map").await?;
    let value = atomix.value::<Account<u32>>("/value").await?;
    let Err(MapError::Unreadable(entry)) = map.get("acme").await else { panic!("the entry is readable") };
    assert!(entry.value().contains(SECRET));
    let txn = Transaction::new();
    pairs.within(&txn).require_absent("acme", &account());
    let errors: [(atomix::Error, &[&str]); 9] = [
        (entry.into(), &["acme", "api_key", "string", "u32"]),
        (map.put_if_absent("acme", &Account { api_key: 1 }).await.unwrap_err().into(), &["acme"]),
        (map.watch().await?.current_first().next().await.unwrap_err().into(), &["acme"]),
        (Transaction::run(async |txn| map.within(&txn).entries().await).await.unwrap_err().into(), &["acme"]),
        (value.get().await.unwrap_err().into(), &["api_key"]),
        (
            Transaction::run(async |txn| value.within(&txn).get().await).await.unwrap_err().into(),
            &["api_key"],
        ),
        (atomix.set::<Account<u32>>("/set").await?.range(..).all().await.unwrap_err().into(), &["api_key"]),
        (
            atomix.multimap::<String, Account<u32>>("/multimap").await?.get("acme").await.unwrap_err().into(),
            &["api_key"],
        ),
        (txn.commit().await.unwrap_err().into(), &["acme"]),
    ];
    for (error, words) in errors {
        assert!(words.iter().all(|word| error.to_string().contains(word)), "{error}");
        for error in std::iter::successors(Some(&error as &dyn Error), |&error| error.source()) {
            assert!(!format!("{error} {error:?}").contains(SECRET), "{error:?}");
        }
    }
    Ok(())
}
