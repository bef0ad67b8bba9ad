//! Tests that a handle warns once when a read-modify-write erases fields that a newer release of the
//! application added.

#![cfg(all(unix, feature = "collections", feature = "variables"))]

use std::error::Error;
use std::sync::Arc;
use std::{io, mem};

use atomix::{Atomix, Cluster, Transaction};
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer, Serialize};

type Outcome = Result<(), Box<dyn Error>>;

#[derive(Serialize, Deserialize)]
struct User {
    logins: u32,
}

#[derive(Serialize, Deserialize)]
struct NewerUser {
    logins: u32,
    blocked_because: String,
}

const OLD: User = User { logins: 1 };
const NEXT: User = User { logins: 2 };

fn newer() -> NewerUser {
    NewerUser { logins: 1, blocked_because: "chargeback".into() }
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    /// Asserts how many warnings about erased fields were logged since the previous call.
    #[track_caller]
    fn expect(&self, count: usize, case: &str) {
        let text = String::from_utf8_lossy(&mem::take(&mut *self.0.lock())).into_owned();
        let warnings: Vec<_> = text.lines().filter(|line| line.contains("erased stored fields")).collect();
        assert_eq!(warnings.len(), count, "{case}: {text}");
        for warning in warnings {
            assert!(warning.ends_with(r#"path="/users" fields=["blocked_because"]"#), "{case}: {warning}");
        }
    }
}

/// This is a single test because `tracing` caches whether a log statement is enabled across threads.
#[tokio::test(start_paused = true)]
async fn each_handle_warns_once_and_only_if_fields_are_erased() -> Outcome {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone());
    let _logging = tracing::subscriber::set_default(subscriber.finish());

    let (maps, values) = (Cluster::dev(1).await?, Cluster::dev(1).await?);
    for (case, warnings) in CASES.iter().chain(MAP_CASES) {
        Box::pin(write_map_twice(&maps.client().await?, case)).await?;
        log.expect(*warnings, case);
    }
    for (case, warnings) in CASES {
        Box::pin(write_value_twice(&values.client().await?, case)).await?;
        log.expect(*warnings, case);
    }
    Box::pin(survive_a_panicking_type(&values.client().await?)).await?;
    log.expect(0, "panicking type");
    Ok(())
}

/// Ways to write a map or a value, and the number of warnings that each one causes.
const CASES: &[(&str, usize)] = &[
    ("update", 1),
    ("compare values", 1),
    ("compare versions", 1),
    ("transaction", 1),
    ("versioned transaction", 1),
    ("overwrite", 0),
    ("remove", 0),
    ("cancel", 0),
    ("stale version", 0),
    ("failed transaction", 0),
    ("transaction that only overwrites", 0),
    ("transaction that finally clears", 0),
];
const MAP_CASES: &[(&str, usize)] = &[("range transaction", 1), ("copy", 1)];

async fn write_map_twice(atomix: &Atomix, case: &str) -> Outcome {
    let new = atomix.map::<u8, NewerUser>("/users").await?;
    let old = atomix.map::<u8, User>("/users").await?;
    for old in [old.clone(), old.keeping_ttl()] {
        new.put(&0, &newer()).await?;
        let version = old.get_versioned(&0).await?.ok_or("no user")?.version;
        let txn = Transaction::new();
        let within = old.within(&txn);
        match case {
            "update" => _ = old.update(&0, |_| Some(NEXT)).await?,
            "compare values" => assert!(old.replace_value(&0, &OLD, &NEXT).await?),
            "compare versions" => assert!(old.replace_if(&0, version, &NEXT).await?.is_some()),
            "overwrite" => _ = old.put(&0, &NEXT).await?,
            "remove" => _ = old.update(&0, |_| None).await?,
            "cancel" => assert!(old.try_update(&0, |_| Err(())).await?.is_err()),
            "stale version" => {
                new.put(&0, &newer()).await?;
                assert!(old.replace_if(&0, version, &NEXT).await?.is_none());
            }
            "copy" => {
                atomix.map::<u8, NewerUser>("/source").await?.put(&0, &newer()).await?;
                old.copy_from(&atomix.map("/source").await?).await?.finish().await?;
            }
            "range transaction" => _ = within.entries().await?,
            "versioned transaction" => _ = within.get_versioned(&0).await?,
            "transaction that only overwrites" => {}
            _ => _ = within.get(&0).await?,
        }
        if case.contains("transaction") {
            within.put(&0, &NEXT);
            match case {
                "failed transaction" => _ = within.require_absent(&0),
                "transaction that finally clears" => _ = within.clear(),
                _ => {}
            }
            assert_eq!(txn.commit().await.is_err(), case == "failed transaction");
        }
    }
    Ok(())
}

async fn write_value_twice(atomix: &Atomix, case: &str) -> Outcome {
    let new = atomix.value::<NewerUser>("/users").await?;
    let old = atomix.value::<User>("/users").await?;
    for old in [old.clone(), old.keeping_ttl()] {
        new.set(&newer()).await?;
        let version = old.get_versioned().await?.ok_or("no user")?.version;
        let txn = Transaction::new();
        let within = old.within(&txn);
        match case {
            "update" => _ = old.update(|_| Some(NEXT)).await?,
            "compare values" => assert!(old.compare_and_set(Some(&OLD), Some(&NEXT)).await?),
            "compare versions" => assert!(old.replace_if(version, &NEXT).await?.is_some()),
            "overwrite" => old.set(&NEXT).await?,
            "remove" => _ = old.update(|_| None).await?,
            "cancel" => assert!(old.try_update(|_| Err(())).await?.is_err()),
            "stale version" => {
                new.set(&newer()).await?;
                assert!(old.replace_if(version, &NEXT).await?.is_none());
            }
            "versioned transaction" => _ = within.get_versioned().await?,
            "transaction that only overwrites" => {}
            _ => _ = within.get().await?,
        }
        if case.contains("transaction") {
            within.set(&NEXT);
            match case {
                "failed transaction" => _ = within.require_absent(),
                "transaction that finally clears" => _ = within.clear(),
                _ => {}
            }
            assert_eq!(txn.commit().await.is_err(), case == "failed transaction");
        }
    }
    Ok(())
}

/// A type that panics on unexpected input doesn't make a successful update panic.
async fn survive_a_panicking_type(atomix: &Atomix) -> Outcome {
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        #[serde(alias = "logins", deserialize_with = "number_or_panic")]
        visits: u32,
    }

    fn number_or_panic<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
        Ok(u32::deserialize(deserializer).expect("a number"))
    }

    atomix.value::<User>("/users").await?.set(&OLD).await?;
    atomix.value::<Renamed>("/users").await?.update(|user| user).await?;
    Ok(())
}
