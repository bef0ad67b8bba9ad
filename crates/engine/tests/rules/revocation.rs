//! Tests that ACL changes and client limits are enforced while servers crash and connections break.

use std::time::Duration;

use atomix_protocol::access::{Limit, Right};
use atomix_resource::Resource;
use atomix_resource::permissions::op::{Add as AddRules, Remove};
use atomix_session::{NotDone, SessionError};
use atomix_variables::long::Long;
use atomix_variables::long::op::{Add, Watch};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use crate::chaos::{disturb, mend};
use crate::support::access_rules::{FORBIDDEN, Open, rule};
use crate::support::world::World;

/// Number of changes after which the watcher has lost its right for good.
const WATCHER_REVOKED: usize = 2;

/// A command of the writer. Changes with an even number give the right to write, and the others remove it.
struct Write {
    sequence: u64,
    /// Number of changes that were complete when the command began.
    completed: usize,
    /// Number of changes that had begun when the command ended.
    begun: Option<usize>,
}

/// Returns the world, the permissions, and the number as the writer and the watcher have it open.
fn set_up(seed: u64) -> (World, Open, [Open; 2]) {
    let (mut world, permissions) = World::with_rules(seed, |options| {
        (options.snapshot_log_bytes, options.raft.snapshot_chunk_bytes) = (512, 300);
        options.session_timeouts.0 = Duration::from_secs(30);
        options.limits = [(Limit::BytesInFlight, 250), (Limit::LogRate, 1_000)].into();
    });
    world
        .certificates
        .extend((0..3).map(|server| (server, format!("atomix://test/server/server-{}", server + 1))));
    world.open(permissions.client, Long::KIND, "/number");
    world.permit(permissions, "watcher", Right::Read, "/other");
    let opened = ["writer", "watcher"].map(|name| {
        world.permit(permissions, name, Right::Read, "/number");
        world.add_token(permissions, name);
        let client = world.client(None);
        world.run(Duration::from_secs(1));
        world.open(client, Long::KIND, "/number")
    });
    world.call(opened[1], &Watch {});
    (world, permissions, opened)
}

/// Writes and changes the rules under faults. Returns the sequences of the changes, and the writes.
fn play(seed: u64, world: &mut World, permissions: Open, writer: Open) -> (Vec<u64>, Vec<Write>) {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let operator = permissions.client;
    let mut changes = Vec::new();
    let mut writes = Vec::<Write>::new();
    for _ in 0..60 {
        disturb(world, &mut random);
        if random.next_u64() % 4 == 0 {
            mend(world);
        }
        let completed =
            changes.iter().filter(|change| world.clients[operator].endings.contains_key(change)).count();
        if completed == changes.len() && random.next_u64() % 3 == 0 {
            let mut rules = rule("writer", Right::Write, "/number");
            if completed + 1 == WATCHER_REVOKED {
                rules.extend(rule("watcher", Right::Read, "/number"));
            }
            let body = if completed % 2 == 0 {
                permissions.body(&AddRules { rules })
            } else {
                permissions.body(&Remove { rules })
            };
            changes.push(world.begin(operator, body));
        }
        for _ in 0..random.next_u64() % 5 {
            writes.push(Write {
                sequence: world.begin(writer.client, writer.body(&Add { delta: 1 })),
                completed,
                begun: None,
            });
        }
        world.run(Duration::from_micros(random.next_u64() % 300_000));
        for write in writes
            .iter_mut()
            .filter(|write| world.clients[writer.client].endings.contains_key(&write.sequence))
        {
            write.begun.get_or_insert(changes.len());
        }
    }
    (changes, writes)
}

/// Returns how many commands were done, forbidden, and above a limit, and whether the watcher lost its
/// session.
fn run(seed: u64) -> [u64; 4] {
    let (mut world, permissions, [writer, watcher]) = set_up(seed);
    let (operator, (changes, writes)) = (permissions.client, play(seed, &mut world, permissions, writer));
    mend(&mut world);
    let changed: Vec<_> =
        changes.iter().map(|change| world.ending(operator, *change).expect("changed").index).collect();
    let mut counts = [0; 4];
    let mut hidden = Vec::new();
    for Write { sequence, completed, begun } in writes {
        let had_right = completed % 2 == 1;
        match world.ending(writer.client, sequence) {
            Ok(outcome) => {
                assert!(
                    had_right || changed.get(completed).is_some_and(|given| *given < outcome.index),
                    "seed {seed}: done without the right"
                );
                hidden.extend((completed >= WATCHER_REVOKED).then_some(outcome.index.0));
                counts[0] += 1;
            }
            ending if ending == FORBIDDEN => {
                assert!(
                    !had_right || begun.unwrap_or(changes.len()) > completed,
                    "seed {seed}: forbidden in spite of the right"
                );
                counts[1] += 1;
            }
            Err(SessionError::NotDone(NotDone::TooFast | NotDone::TooManyBytes)) => counts[2] += 1,
            Err(other) => panic!("seed {seed}: {other}"),
        }
    }
    world.run(Duration::from_secs(10));
    let number = world.open(operator, Long::KIND, "/number");
    assert_eq!(
        world.call(number, &Add { delta: 0 }),
        Ok(counts[0] as i64),
        "seed {seed}: a refused command had an effect"
    );
    let watcher = &world.clients[watcher.client];
    assert!(
        !watcher.events.iter().any(|(index, _)| hidden.contains(index)),
        "seed {seed}: the watcher was served without the right"
    );
    assert_eq!(
        watcher.core.end().is_some(),
        changes.len() >= WATCHER_REVOKED,
        "seed {seed}: the watcher was served wrongly"
    );
    counts[3] = watcher.core.end().is_some().into();
    counts
}

// Threat: A client does what it may not.
#[test]
fn a2_a_change_of_the_rules_counts_for_all_later_commands_through_faults() {
    let sums = test_sizes::seeds(1..40)
        .map(run)
        .fold([0; 4], |sums, counts| std::array::from_fn(|at| sums[at] + counts[at]));
    println!("done, forbidden, limited, ended watchers: {sums:?}");
    assert!(sums[0] > 0, "no command was done");
    if test_sizes::is_full() {
        assert!(sums.iter().all(|sum| *sum > 0), "vacuous");
    }
}
