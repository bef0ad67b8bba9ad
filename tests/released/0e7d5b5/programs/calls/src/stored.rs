//! The values of Rust types in `data.tar.zst`. Both parts use the cluster that `ATOMIX_CLUSTER` names.
//!
//! `write-stored` wrote them below the path in `UNDER`. `read-stored` reads them back as the same types.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix::Atomix;
use atomix::collections::queue::{QueueSettings, Returned};
use atomix::coordination::group::Status;
use serde::{Deserialize, Serialize};

use crate::{HOUR, Result};

const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Role {
    Guest,
    Member(u8),
    Pair(i16, char),
    Admin { since: u32 },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Id(u64);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct User {
    id: Id,
    name: String,
    role: Role,
    mail: Option<String>,
    scores: Vec<f64>,
    limits: BTreeMap<String, i64>,
    idle: Duration,
    active: bool,
    large: i128,
    nothing: (),
}

fn roles() -> [Role; 4] {
    [Role::Guest, Role::Member(7), Role::Pair(-3, 'ß'), Role::Admin { since: 1843 }]
}

fn user(n: usize) -> User {
    User {
        id: Id(u64::MAX - n as u64),
        name: format!("user {n} \u{2603}"),
        role: roles()[n % 4].clone(),
        mail: (n % 2 == 0).then(|| format!("u{n}@example.org")),
        scores: vec![0.5, -1e-7, n as f64],
        limits: BTreeMap::from([("least".into(), i64::MIN), ("most".into(), n as i64)]),
        idle: Duration::new(n as u64, 5),
        active: n % 3 == 0,
        large: -(1 << 100),
        nothing: (),
    }
}

fn users() -> Vec<((i32, String), User)> {
    (0..4).map(|n| ((n as i32 - 2, format!("u{n}")), user(n))).collect()
}

fn settings() -> QueueSettings {
    QueueSettings::default().attempts(1).patience(HOUR).capacity(50)
}

async fn connect() -> Result<(Atomix, String)> {
    let under = std::env::var("UNDER")?;
    Ok((Atomix::connect([std::env::var("ATOMIX_CLUSTER")?.as_str()]).await?, under))
}

pub async fn write() -> Result {
    let (atomix, under) = connect().await?;
    let at = |name: &str| format!("{under}/{name}");
    let map = atomix.map::<(i32, String), User>(&at("users")).await?;
    for (key, user) in users() {
        map.with_ttl(CENTURY).put(&key, &user).await?;
    }
    let (set, multimap) = (atomix.set::<Role>(&at("roles")).await?, atomix.multimap::<u64, Role>(&at("grants")).await?);
    for role in roles() {
        set.add(&role).await?;
        multimap.with_ttl(CENTURY).put(&7, &role).await?;
    }
    atomix.value::<User>(&at("user")).await?.set_for(&user(4), CENTURY).await?;
    atomix.queue::<User>(&at("queue")).await?.push(&user(5)).await?;
    let tasks = atomix.task_queue::<Role>(&at("tasks"), settings()).await?;
    for role in &roles()[2..] {
        tasks.submit(role).await?;
    }
    atomix.queue::<Role>(&at("tasks")).await?.take().await?.fail().await?;
    let group = atomix.group::<Role>(&at("group")).await?.forget_after(CENTURY);
    _ = group.join_as("ada", &roles()[3]).await?;

    // The map keeps the token of this lock.
    let guard = atomix.lock(&at("lock")).await?.lock().await?;
    atomix.map::<String, u32>(&at("fenced")).await?.fenced(&guard).put("a", &1).await?;
    guard.unlock().await?;
    Ok(atomix.close().await?)
}

pub async fn read() -> Result {
    let (atomix, under) = connect().await?;
    let at = |name: &str| format!("{under}/{name}");
    let map = atomix.map::<(i32, String), User>(&at("users")).await?;
    assert_eq!(map.entries().await?, users());
    for (key, user) in users() {
        assert_eq!(map.get(&key).await?, Some(user));
    }
    let (set, multimap) = (atomix.set::<Role>(&at("roles")).await?, atomix.multimap::<u64, Role>(&at("grants")).await?);
    for role in roles() {
        assert!(set.contains(&role).await? && multimap.contains(&7, &role).await?);
    }
    assert_eq!(atomix.value::<User>(&at("user")).await?.get().await?, Some(user(4)));
    assert_eq!(atomix.queue::<User>(&at("queue")).await?.peek().await?, Some(user(5)));
    let dead = atomix.task_queue::<Role>(&at("tasks"), settings()).await?.dead().await?;
    assert_eq!((&dead[0].task, dead[0].returned), (&Ok(roles()[2].clone()), Some(Returned::Failed)));
    let members = atomix.group::<Role>(&at("group")).await?.members().await?;
    assert_eq!((members[0].id(), members[0].status(), members[0].data()?), ("ada", Status::Dead, roles()[3].clone()));
    Ok(atomix.close().await?)
}
