//! `cargo xtask bench operations`: times each built-in operation on a state of typical size, and on one that
//! is ten times as large.
//!
//! The benchmark fails if an operation's cost grows much faster than its result, unless its case gives a
//! reason.
//!
//! The operations are applied without a server. The time doesn't include freeing memory on another thread, or
//! reads that the etcd gateway serves from its own copy of the state. A test fails if a built-in operation
//! has no case.

mod collections;
mod coordination;
#[cfg(any(test, feature = "etcd"))]
mod etcd;
pub(crate) mod groups;
mod others;
mod scene;
mod stage;

use std::collections::BTreeSet;
use std::time::Duration;

use atomix::resource::Registry;
use atomix_protocol::envelope::OperationStatus;
use atomix_session::StateMachine as _;
use harness::task::Result;

use self::scene::{Case, Scene, USUAL};
use self::stage::{Request, Stage};
use crate::standalone::table::{Row, print_table};

/// The fastest of this many runs counts.
const RUNS: usize = 25;
/// A cost grows faster than its result from this factor on. A larger tree is deeper, and misses the caches
/// more often, which stays below it.
const FASTER: f64 = 3.0;

/// Builds a scene of this size.
type Build = fn(Stage, u32) -> Scene;

fn registry() -> Registry {
    let registry = Registry::new().with::<atomix::permissions::Permissions>();
    let registry = atomix::collections::register(atomix::coordination::register(registry));
    let registry = atomix::messaging::register(atomix::variables::register(registry));
    #[cfg(any(test, feature = "etcd"))]
    let registry = atomix_etcd::register(registry);
    registry
}

fn builds() -> Vec<Build> {
    let builds = [collections::SCENES, coordination::SCENES, others::SCENES];
    #[cfg(any(test, feature = "etcd"))]
    let builds = [&builds[..], &[etcd::SCENES]].concat();
    builds.concat()
}

/// Measures. Returns whether each operation that grows faster than its result has a reason.
pub(crate) fn run() -> Result<bool> {
    println!("operations: the fastest of {RUNS} runs, each on a fresh copy of the state");
    let mut all = Vec::new();
    let mut growing = Vec::new();
    let mut is_explained = true;
    let mut uncovered = Uncovered::all();
    for build in builds() {
        let [usual, large] = [USUAL, 10 * USUAL].map(|size| build(Stage::new(registry()), size));
        uncovered.remove(&usual);
        for (case, large_case) in usual.cases.iter().zip(&large.cases) {
            let (took, bytes) = measure(&usual, case, RUNS)?;
            let (large_took, large_bytes) = measure(&large, large_case, RUNS)?;
            let result_growth = large_bytes.max(1) as f64 / bytes.max(1) as f64;
            let excess = large_took.div_duration_f64(took) / result_growth.max(1.0);
            let micros = |time: Duration| format!("{:.1}", time.as_secs_f64() * 1e6);
            let mut row: Row = vec![
                ("kind", usual.kind.into()),
                ("operation", case.name.into()),
                ("us", micros(took)),
                ("us at 10x", micros(large_took)),
                ("result B", bytes.to_string()),
                ("B at 10x", large_bytes.to_string()),
                ("growth beyond the result", format!("{excess:.1}")),
            ];
            all.push(row.clone());
            if excess >= FASTER {
                is_explained &= case.reason.is_some();
                row.push(("reason", case.reason.unwrap_or("NONE").into()));
                growing.push(row);
            }
        }
    }
    print_table(&all);
    println!(
        "{} of {} cases grow at least {FASTER} times as fast as their result:",
        growing.len(),
        all.len()
    );
    print_table(&growing);
    ensure!(uncovered.0.is_empty(), "these operations have no case: {:?}", uncovered.0);
    Ok(is_explained)
}

/// Returns the time of a case, and the bytes of its result.
fn measure(scene: &Scene, case: &Case, runs: usize) -> Result<(Duration, usize)> {
    let mut fastest = (Duration::MAX, 0);
    for _ in 0..runs {
        let mut stage = scene.stage.clone();
        // The first command after a snapshot copies the root of the resource. This one is malformed.
        stage.run(&Request::Command(scene.me.session, scene.me.envelope(1, &[u8::MAX; 32])));
        let done = stage.run(&case.request);
        let (kind, name, begins) = (scene.kind, case.name, &done.reply[..done.reply.len().min(16)]);
        ensure!(done.reply.starts_with(&case.reply_begins), "{name} of {kind} has replied {begins:?}");
        fastest = fastest.min((done.took, done.result_bytes));
    }
    Ok(fastest)
}

/// The numbers up to the level of each kind for which no case has been seen.
struct Uncovered(BTreeSet<(String, u16)>);

impl Uncovered {
    fn all() -> Self {
        let registry = registry();
        let kinds = registry.kinds().into_iter().filter(|it| others::is_resource(&registry, &it.kind));
        Uncovered(kinds.flat_map(|it| (1..=it.level).map(move |number| (it.kind.clone(), number))).collect())
    }

    fn remove(&mut self, scene: &Scene) {
        let is_unused = |number| {
            let (session, body) = (scene.me.session, scene.me.envelope(number, &()));
            [Request::Query(session, body.clone()), Request::Command(session, body)].iter().all(|request| {
                scene.stage.clone().run(request).status() == Some(OperationStatus::UnknownOperation)
            })
        };
        let has_case = |number| scene.cases.iter().any(|case| case.number == Some(number));
        self.0.retain(|(kind, number)| kind != scene.kind || !(has_case(*number) || is_unused(*number)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_built_in_operation_has_a_case_that_its_resource_understands() {
        let mut uncovered = Uncovered::all();
        assert!(uncovered.0.contains(&("std/queue".into(), 14)));
        for build in builds() {
            let scene = build(Stage::new(registry()), test_sizes::pick(1, USUAL));
            uncovered.remove(&scene);
            let problems = scene.cases.iter().filter_map(|case| measure(&scene, case, 1).err());
            assert_eq!(problems.map(|problem| problem.to_string()).collect::<Vec<_>>(), [""; 0]);
        }
        assert_eq!(uncovered.0, BTreeSet::new());
    }
}
