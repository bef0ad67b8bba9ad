//! Tracks whether the running command modifies anything.
//!
//! If such a command fails to decode or print its result, the change may already have happened, so the exit
//! code must not claim that nothing was changed.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::args::{
    Barrier, Command, Group, Journal, Latch, Long, Map, Member, MultiMap, Permit, Queue, RateLimiter,
    Semaphore, Session, Set, Shards, Tasks, Topic, Upgrade, Value,
};

/// Whether this process's command modifies anything. The flag is global because any write to standard output
/// may need it.
static IS_EXPECTED: AtomicBool = AtomicBool::new(false);

/// Records whether `command` modifies anything.
pub(crate) fn expect_of(command: &Command) {
    expect(changes(command));
}

/// Overrides the flag, for a command such as `txn` whose input determines whether it modifies anything.
pub(crate) fn expect(is_change: bool) {
    IS_EXPECTED.store(is_change, Ordering::Relaxed);
}

/// Returns whether this process's command modifies anything.
pub(super) fn is_expected() -> bool {
    IS_EXPECTED.load(Ordering::Relaxed)
}

/// Returns whether `command` modifies anything. The patterns list the read-only subcommands, so that a newly
/// added subcommand counts as a modification by default.
fn changes(command: &Command) -> bool {
    match command {
        Command::Map(map) => !matches!(map, Map::Get { .. } | Map::List { .. } | Map::Watch { .. }),
        Command::Set(set) => !matches!(set, Set::Contains(_) | Set::List(_) | Set::Watch { .. }),
        Command::Multimap(multimap) => !matches!(multimap, MultiMap::Get(_) | MultiMap::List(_)),
        Command::Value(value) => !matches!(value, Value::Get(_) | Value::Watch { .. }),
        Command::Long(long) => !matches!(long, Long::Get(_) | Long::Watch { .. }),
        Command::Queue(queue) => !matches!(queue, Queue::Peek(_) | Queue::Status(_) | Queue::Watch { .. }),
        Command::Tasks(tasks) => !matches!(
            tasks,
            Tasks::Dead { .. }
                | Tasks::List(_)
                | Tasks::Show { .. }
                | Tasks::Status(_)
                | Tasks::Schedules(_)
                | Tasks::Result(_)
                | Tasks::Follow(_)
                | Tasks::History(_)
        ),
        Command::Group(group) => !matches!(group, Group::List(_) | Group::Watch(_)),
        Command::Latch(latch) => !matches!(latch, Latch::Wait { .. } | Latch::Status(_)),
        Command::Semaphore(semaphore) => !matches!(semaphore, Semaphore::Run { .. } | Semaphore::Status(_)),
        Command::RateLimiter(limiter) => !matches!(limiter, RateLimiter::Peek(_) | RateLimiter::Status(_)),
        Command::Shards(shards) => {
            !matches!(shards, Shards::Run(_) | Shards::Status(_) | Shards::Owner { .. })
        }
        Command::Topic(topic) => !matches!(topic, Topic::Follow(_)),
        Command::Journal(journal) => {
            !matches!(journal, Journal::Read { .. } | Journal::Follow { .. } | Journal::Status(_))
        }
        Command::Member(member) => !matches!(member, Member::List(_) | Member::Plan(_)),
        Command::Upgrade(upgrade) => !matches!(upgrade, Upgrade::Status(_)),
        Command::Permit(permit) => !matches!(permit, Permit::List(_)),
        Command::Session(session) => !matches!(session, Session::List { .. } | Session::Show { .. }),
        Command::Barrier(barrier) => !matches!(barrier, Barrier::Status(_)),
        Command::Import(import) => !import.dry_run,
        Command::Ids(_)
        | Command::Txn(_)
        | Command::Etcd(_)
        | Command::Delete { .. }
        | Command::Revoke(_)
        | Command::Resume(_)
        | Command::Restore { .. }
        | Command::Cert(_) => true,
        // `status` is read-only, and the output of `run` comes from the user's command.
        Command::Lock(_) | Command::Election(_) => false,
        Command::Exists(_)
        | Command::List { .. }
        | Command::Holders(_)
        | Command::Backup(_)
        | Command::Export(_)
        | Command::Status(_)
        | Command::Doctor(_)
        | Command::Log(_)
        | Command::Config(_)
        | Command::Serve(_)
        | Command::Dev(_)
        | Command::Demo
        | Command::Completions { .. }
        | Command::Man { .. }
        | Command::DemoHolder(_)
        | Command::DemoMember(_)
        | Command::Supervise { .. }
        | Command::Guard { .. } => false,
    }
}
