//! Draws the single faults of each class.

use super::{Class, ClientFault, Damage, DiskFault, Fault, Restart, Shape, Target};
use crate::sim::devices::corruption::{Part, Way, When, Which};
use crate::sim::devices::file::Harm;
use crate::sim::devices::power_loss::Loss;
use crate::sim::nodes::storage_threads::Moment;
use crate::sim::nodes::versions::Version;
use crate::sim::run::random::Random;
use crate::sim::run::settings::{DRIFT, MILLISECOND, SECOND, Settings, Time};

/// Draws the next fault of a class.
pub(super) fn draw(class: Class, r: &mut Random, settings: &Settings) -> Fault {
    let election = settings.longest_election();
    let session = settings.session_timeout.1;
    let server = r.below(settings.servers as u64) as usize;
    let victim = match (class, r.chance(0.5)) {
        // A leader with slow links soon loses leadership, so N11 needs a follower that falls behind.
        (Class::C2 | Class::D11 | Class::N11, _) => Target::Server(server),
        (Class::D10, _) | (_, true) => Target::Leader(server),
        (_, false) => Target::Server(server),
    };
    let client = r.below(settings.clients.max(1) as u64) as usize;
    // From a few milliseconds up to several elections.
    let lasts = r.scale(10 * MILLISECOND, 8 * election);
    let down = r.scale(5 * MILLISECOND, 4 * election);
    let loss = if r.chance(0.5) { Loss::Power } else { Loss::Process };
    let with_clients = r.chance(0.5) && matches!(class, Class::N3 | Class::N4);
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
        Class::N3 => cut(&[Shape::Isolate, Shape::Split, Shape::Moving, Shape::Moving]),
        Class::N4 => cut(&[Shape::Mute, Shape::Deaf, Shape::Directed]),
        Class::N5 => cut(&[Shape::Pairs]),
        Class::N6 => cut(&[Shape::Bridge, Shape::Ring]),
        Class::N7 => restart(Restart::Inflate { terms: r.scale(2, 1 << 20) }),
        Class::N9 => Fault::Reset { victim, half_open: silent },
        Class::N10 => Fault::Clog { victim, lasts },
        Class::N11 => Fault::Slow { victim, extra: r.scale(5 * MILLISECOND, election / 2), lasts: 4 * lasts },
        Class::P1 => Fault::Crash { victim, loss: Loss::Process, silent: false, armed: false, down },
        Class::P3 | Class::C3 => Fault::Pause { victim, machine: class == Class::C3, lasts },
        Class::P4 => restart(Restart::Panic),
        Class::P6 => {
            let how = Restart::Snapshots { bytes: r.scale(1, 2_000) };
            Fault::Restart { victim, how, down: down.min(election) }
        }
        Class::P7 => disk(DiskFault::Lane { lane: r.below(3) as usize, slower: r.scale(3, 300) }),
        Class::P9 => Fault::CrashAll { loss, down, stagger: r.below(2 * election) },
        Class::D1 => Fault::Crash { victim, loss: Loss::Power, silent, armed: r.chance(0.6), down },
        Class::D9 | Class::D10 | Class::D11 | Class::D14 | Class::D17 => restart(Restart::Fail { loss }),
        Class::D13 if r.chance(0.6) => disk(DiskFault::Slow { slower: r.scale(10, 1_000) }),
        Class::D13 => disk(DiskFault::Hang),
        Class::D15 => {
            let moment = one_of(r, &[Moment::Roll, Moment::Compact, Moment::Publish, Moment::Snapshot]);
            restart(Restart::CrashAt { moment, loss, silent })
        }
        Class::C2 => Fault::Drift { victim, rate: 1.0 - DRIFT / 2.0 + DRIFT * r.unit() },
        Class::C4 => restart(Restart::Reboot { shown: r.below(SECOND) }),
        Class::C5 => client(ClientFault::NearExpiry {
            after: session / 10 * r.range(5, 13),
            lasts: session + r.below(2 * session),
        }),
        Class::M13 => Fault::Wipe { victim, down },
        Class::S1 => client(ClientFault::Cut),
        Class::S7 => client(ClientFault::Kill { down: down + r.below(session) }),
        Class::S8 => client(ClientFault::Pause { lasts: r.scale(session / 8, 2 * session + SECOND / 10) }),
        Class::U1 => restart(Restart::Upgrade),
        Class::U3 => {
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
    loss: Loss,
    lasts: Time,
    down: Time,
    r: &mut Random,
    settings: &Settings,
) -> Fault {
    use Part::{Log, Manifest, Mark, Snapshot};
    let harm = one_of(r, &[Harm::Bit, Harm::Bit, Harm::Bit, Harm::Zeros, Harm::Noise]);
    let when = one_of(r, &[When::Down, When::Down, When::Running, When::Read]);
    let damage = |how| Fault::Damage { victim, how, down };
    let rot = |part, when| damage(Damage::Rot { part, harm, when, loss });
    match class {
        Class::D4 => rot(if r.chance(0.1) { Mark } else { Log }, when),
        Class::D5 => rot(Snapshot, when),
        Class::D6 => damage(Damage::Astray {
            part: one_of(r, &[Log, Log, Log, Snapshot, Manifest]),
            way: one_of(r, &[Way::Elsewhere, Way::Elsewhere, Way::Nowhere, Way::InPart]),
        }),
        Class::D7 if r.chance(0.2) => damage(Damage::Amnesia { harm }),
        Class::D7 => rot(Manifest, if when == When::Read { When::Running } else { when }),
        Class::D8 => {
            let which = one_of(r, &[Which::First, Which::Middle, Which::Last, Which::Last]);
            damage(Damage::Lose { part: one_of(r, &[Log, Log, Log, Snapshot, Manifest, Mark]), which, loss })
        }
        Class::D12 => {
            let how = DiskFault::Fill { more: r.below(2 * settings.segment_bytes) };
            Fault::Disk { victim, how, lasts: lasts + r.below(4 * settings.longest_election()) }
        }
        Class::D16 => Fault::Exchange { victim: Target::Server(settings.servers - 1), lasts, down },
        Class::D18 => Fault::Disk { victim, how: DiskFault::Shortage, lasts: 2 * lasts },
        _ => unreachable!("{class:?} is constant and has no single faults"),
    }
}

fn one_of<T: Copy>(r: &mut Random, choices: &[T]) -> T {
    r.pick(choices).expect("there is a choice")
}
