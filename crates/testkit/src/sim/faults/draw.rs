//! Randomly chooses the victim, duration and other parameters of each individual fault.

use super::slow_calls::SlowCalls;
use super::{Class, ClientFault, Damage, DiskFault, Fault, Restart, Shape, Target};
use crate::sim::devices::corruption::{DamageTime, FileKind, FilePosition, LiveDamage, WriteError};
use crate::sim::devices::file::ByteDamage;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::nodes::storage_threads::WriteKind;
use crate::sim::nodes::versions::Version;
use crate::sim::run::random::Random;
use crate::sim::run::settings::{DRIFT, MILLISECOND, SECOND, Settings, Time};

/// Draws the next fault of a class.
#[expect(clippy::too_many_lines, reason = "a table with one arm for each class")]
pub(super) fn draw(class: Class, r: &mut Random, settings: &Settings) -> Fault {
    let election = settings.longest_election();
    let session = settings.session_timeout.1;
    let server = r.below(settings.servers as u64) as usize;
    let victim = match (class, r.chance(0.5)) {
        // A leader with slow links soon loses leadership, so slow links need a follower as their victim.
        (Class::ClockDrift | Class::VoteWriteFailure | Class::SlowFollower, _) => Target::Server(server),
        (Class::LeaderWriteFailure, _) | (_, true) => Target::Leader(server),
        (_, false) => Target::Server(server),
    };
    let client = r.below(settings.clients.max(1) as u64) as usize;
    // From a few milliseconds up to several elections.
    let lasts = r.scale(10 * MILLISECOND, 8 * election);
    let down = r.scale(5 * MILLISECOND, 4 * election);
    let loss = if r.chance(0.5) { CrashKind::Power } else { CrashKind::Process };
    let with_clients = r.chance(0.5) && matches!(class, Class::SymmetricPartition | Class::OneWayPartition);
    let silent = r.chance(0.4);
    let restart = |how| Fault::Restart { victim, how, down };
    let disk = |how| Fault::Disk { victim, how, lasts };
    let client = |how| Fault::Client { client, how };
    let mut cut = |shapes: &[Shape]| match one_of(r, shapes) {
        // A moving partition must last until there is another leader.
        shape @ Shape::Moving => {
            let lasts = r.range(election, 4 * election);
            Fault::Cut { shape, victim: Target::Leader(server), with_clients, lasts }
        }
        shape => Fault::Cut { shape, victim, with_clients, lasts },
    };
    match class {
        Class::SymmetricPartition => cut(&[Shape::Isolate, Shape::Split, Shape::Moving, Shape::Moving]),
        Class::OneWayPartition => cut(&[Shape::Mute, Shape::Deaf, Shape::Directed]),
        Class::PartialPartition => cut(&[Shape::Pairs]),
        Class::BridgeOrRing => cut(&[Shape::Bridge, Shape::Ring]),
        Class::TermInflation => restart(Restart::Inflate { terms: r.scale(2, 1 << 20) }),
        Class::ConnectionReset => Fault::Reset { victim, half_open: silent },
        Class::StalledLink => Fault::Clog { victim, lasts },
        Class::SlowFollower => {
            Fault::Slow { victim, extra: r.scale(5 * MILLISECOND, election / 2), lasts: 4 * lasts }
        }
        Class::ProcessKill => {
            Fault::Crash { victim, loss: CrashKind::Process, silent: false, armed: false, down }
        }
        Class::ProcessPause | Class::MachineSuspension => {
            Fault::Pause { victim, machine: class == Class::MachineSuspension, lasts }
        }
        Class::StateMachinePanic => restart(Restart::Panic),
        Class::FrequentSnapshots => {
            let how = Restart::Snapshots { bytes: r.scale(1, 2_000) };
            Fault::Restart { victim, how, down: down.min(election) }
        }
        Class::SlowStorageThread => {
            disk(DiskFault::Lane { lane: r.below(3) as usize, slower: r.scale(3, 300) })
        }
        Class::ClusterOutage => Fault::CrashAll { loss, down, stagger: r.below(2 * election) },
        Class::PowerCut => {
            Fault::Crash { victim, loss: CrashKind::Power, silent, armed: r.chance(0.6), down }
        }
        Class::SyncFailure
        | Class::LeaderWriteFailure
        | Class::VoteWriteFailure
        | Class::ReadFailure
        | Class::DirectoryLoss => restart(Restart::Fail { loss }),
        Class::SlowDisk if r.chance(0.6) => disk(DiskFault::Slow { slower: r.scale(10, 1_000) }),
        Class::SlowDisk => disk(DiskFault::Hang),
        Class::AllDisksSlow => {
            let how = DiskFault::Throttle { sync: r.scale(election / 10, 2 * election) };
            Fault::AllDisks { how, lasts: r.range(election, 12 * election) }
        }
        Class::CrashDuringFileChange => {
            let moment =
                one_of(r, &[WriteKind::Roll, WriteKind::Compact, WriteKind::Publish, WriteKind::Snapshot]);
            restart(Restart::CrashAt { moment, loss, silent })
        }
        Class::SlowApplying | Class::SlowQueries => {
            let how = SlowCalls::draw(class == Class::SlowApplying, class == Class::SlowQueries, r, settings);
            Fault::Calls { victim: r.chance(0.5).then_some(victim), how, lasts: lasts + r.below(2 * session) }
        }
        Class::HungResource => Fault::Calls {
            victim: r.chance(0.8).then_some(victim),
            how: SlowCalls::hanging(r.chance(0.5)),
            lasts: lasts + settings.resource_timeout(),
        },
        Class::ClockDrift => Fault::Drift { victim, rate: 1.0 - DRIFT / 2.0 + DRIFT * r.unit() },
        Class::ClockRestart => restart(Restart::Reboot { shown: r.below(SECOND) }),
        Class::LeaderLostBeforeExpiry => client(ClientFault::NearExpiry {
            after: session / 10 * r.range(5, 13),
            lasts: session + r.below(2 * session),
        }),
        Class::DirectoryWipe => Fault::Wipe { victim, down },
        Class::ClientDisconnection => client(ClientFault::Cut),
        Class::ClientKill => client(ClientFault::Kill { down: down + r.below(session) }),
        Class::ClientPause => {
            client(ClientFault::Pause { lasts: r.scale(session / 8, 2 * session + SECOND / 10) })
        }
        Class::Upgrade => restart(Restart::Upgrade),
        Class::Downgrade => {
            let Version { map, lock } = Version::earlier(r);
            restart(Restart::Downgrade { map, lock })
        }
        _ => of_files(class, victim, loss, lasts, down, r, settings),
    }
}

/// Draws a fault that concerns the files of a server.
fn of_files(
    class: Class,
    victim: Target,
    loss: CrashKind,
    lasts: Time,
    down: Time,
    r: &mut Random,
    settings: &Settings,
) -> Fault {
    use FileKind::{Log, Manifest, Mark, Snapshot};
    let harm =
        one_of(r, &[ByteDamage::Bit, ByteDamage::Bit, ByteDamage::Bit, ByteDamage::Zeros, ByteDamage::Noise]);
    let when = one_of(r, &[DamageTime::Down, DamageTime::Down, DamageTime::Running, DamageTime::Read]);
    let damage = |how| Fault::Damage { victim, how, down };
    let rot = |part, when| damage(Damage::Rot { part, harm, when, loss });
    match class {
        Class::LogCorruption => rot(if r.chance(0.1) { Mark } else { Log }, when),
        Class::SnapshotCorruption => rot(Snapshot, when),
        Class::DamageInUse => damage(Damage::InUse {
            part: one_of(r, &[Log, Log, Log, Log, Snapshot, Snapshot, Manifest, Mark]),
            harm: one_of(
                r,
                &[
                    LiveDamage::Bytes(harm),
                    LiveDamage::Bytes(harm),
                    LiveDamage::Unreadable,
                    LiveDamage::Truncated,
                    LiveDamage::Removed,
                ],
            ),
        }),
        Class::MisdirectedWrite => damage(Damage::Astray {
            part: one_of(r, &[Log, Log, Log, Snapshot, Manifest]),
            way: one_of(
                r,
                &[WriteError::Elsewhere, WriteError::Elsewhere, WriteError::Nowhere, WriteError::InPart],
            ),
        }),
        Class::ManifestCorruption if r.chance(0.2) => damage(Damage::Amnesia { harm }),
        Class::ManifestCorruption => {
            rot(Manifest, if when == DamageTime::Read { DamageTime::Running } else { when })
        }
        Class::FileLoss => {
            let which = one_of(
                r,
                &[FilePosition::First, FilePosition::Middle, FilePosition::Last, FilePosition::Last],
            );
            damage(Damage::Lose { part: one_of(r, &[Log, Log, Log, Snapshot, Manifest, Mark]), which, loss })
        }
        Class::FullDisk => {
            let how = DiskFault::Fill { more: r.below(2 * settings.segment_bytes) };
            Fault::Disk { victim, how, lasts: lasts + r.below(4 * settings.longest_election()) }
        }
        Class::ForeignDirectory => {
            Fault::Exchange { victim: Target::Server(settings.servers - 1), lasts, down }
        }
        Class::DescriptorShortage => Fault::Disk { victim, how: DiskFault::Shortage, lasts: 2 * lasts },
        _ => unreachable!("{class:?} is constant and has no single faults"),
    }
}

fn one_of<T: Copy>(r: &mut Random, choices: &[T]) -> T {
    r.pick(choices).expect("there is a choice")
}
