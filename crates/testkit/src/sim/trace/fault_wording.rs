//! Formats faults for traces and reports.

use crate::sim::devices::corruption::{DamageTime, FileKind};
use crate::sim::devices::network::Node;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::fault_state::ActiveFault;
use crate::sim::faults::{ClientFault, Damage, DiskFault, Fault, Restart, Shape, Target};
use crate::sim::nodes::storage_threads::{LANES, LOG, SNAPSHOTS, WriteKind};
use crate::sim::run::world::World;
use crate::sim::trace::Actor;
use crate::sim::trace::wording::{list, span};

/// Describes a fault. `name` names its victim.
pub(crate) fn fault(fault: &Fault, name: impl Fn(Target) -> String) -> String {
    match *fault {
        Fault::Cut { shape, victim, lasts, .. } => {
            format!("{} for {:?}", partition(shape, &name(victim)), span(lasts))
        }
        Fault::Reset { victim, half_open: false } => format!("connections of {} break", name(victim)),
        Fault::Reset { victim, half_open: true } => {
            format!("connections of {} break, and only one end notices", name(victim))
        }
        Fault::Clog { victim, lasts } => format!("a link from {} stalls for {:?}", name(victim), span(lasts)),
        Fault::Slow { victim, extra, lasts } => {
            format!("the links of {} take {:?} longer for {:?}", name(victim), span(extra), span(lasts))
        }
        Fault::Crash { victim, loss, armed, down, .. } => {
            let when = if armed { " during its next write" } else { "" };
            format!("{} {}{when}, and is down for {:?}", name(victim), crash(loss), span(down))
        }
        Fault::CrashAll { loss, down, .. } => {
            format!("each server {}, and is down for at least {:?}", crash(loss), span(down))
        }
        Fault::Pause { victim, machine, lasts } => {
            let how = if machine { "suspended with its disk" } else { "paused" };
            format!("{} is {how} for {:?}", name(victim), span(lasts))
        }
        Fault::Drift { victim, rate } => {
            format!("the clock of {} runs at {rate:.4} of true speed", name(victim))
        }
        Fault::Wipe { victim, down } => {
            format!("{} loses its data directory, and is down for {:?}", name(victim), span(down))
        }
        Fault::Exchange { victim, lasts, .. } => {
            format!("{} gets the directory of another cluster for at least {:?}", name(victim), span(lasts))
        }
        Fault::Restart { victim, how, down } => {
            format!("{} {}, and is down for {:?}", name(victim), restart(how), span(down))
        }
        Fault::Disk { victim, how, lasts } => {
            format!("the disk of {} {} for {:?}", name(victim), disk(how), span(lasts))
        }
        Fault::Calls { victim, how, lasts } => {
            format!("at {}, {how} for {:?}", victim.map_or("each server".into(), &name), span(lasts))
        }
        Fault::AllDisks { how, lasts } => format!("each disk {} for {:?}", disk(how), span(lasts)),
        Fault::Damage { victim, how, .. } => format!("on the disk of {}, {}", name(victim), damage(how)),
        Fault::Client { client: number, how } => format!("{} {}", Actor::Client(number), client(how)),
    }
}

/// Names the victim of a fault that has not happened yet.
pub(crate) fn target(target: Target) -> String {
    match target {
        Target::Server(server) => Actor::Server(server).to_string(),
        Target::Leader(otherwise) => format!("the leader (without one, {})", Actor::Server(otherwise)),
    }
}

/// Names a fault that lasts.
pub(crate) fn active(world: &World, fault: &ActiveFault) -> String {
    let victim = fault.node.map_or(String::new(), |node| format!(" at {}", world.actor(node)));
    format!("{}{victim}, since {:?}", fault.class, span(fault.since))
}

/// Lists directed links.
pub(crate) fn links(world: &World, pairs: &[(Node, Node)]) -> String {
    let mut names = Vec::new();
    for &(from, to) in pairs {
        let is_mutual = pairs.contains(&(to, from));
        if !is_mutual {
            names.push(format!("{} -> {}", world.actor(from), world.actor(to)));
        } else if from < to {
            names.push(format!("{} <-> {}", world.actor(from), world.actor(to)));
        }
    }
    list(names)
}

/// What happens to a process that crashes.
pub(crate) fn crash(kind: CrashKind) -> &'static str {
    match kind {
        CrashKind::Process => "is killed",
        CrashKind::Power => "loses power",
    }
}

fn partition(shape: Shape, victim: &str) -> String {
    match shape {
        Shape::Isolate => format!("{victim} is cut off"),
        Shape::Split => "the servers are split into two sides".into(),
        Shape::Moving => format!("{victim} is cut off with a minority"),
        Shape::Mute => format!("messages from {victim} are lost"),
        Shape::Deaf => format!("messages to {victim} are lost"),
        Shape::Directed => "some links are cut in one direction".into(),
        Shape::Pairs => "some pairs of servers are cut".into(),
        Shape::Bridge => format!("only {victim} reaches both halves of the cluster"),
        Shape::Ring => "each server reaches only its neighbours".into(),
    }
}

fn restart(how: Restart) -> String {
    match how {
        Restart::CrashAt { moment, loss, .. } => {
            let work = match moment {
                WriteKind::Write => "writes a batch",
                WriteKind::Roll => "begins a segment",
                WriteKind::Compact => "compacts its log",
                WriteKind::Publish => "publishes a snapshot",
                WriteKind::Snapshot => "writes a snapshot",
            };
            format!("{} when it next {work}", crash(loss))
        }
        Restart::Fail { loss } => {
            format!("meets this failure at its next such disk call, then {}", crash(loss))
        }
        Restart::Panic => "panics at its next entry".into(),
        Restart::Snapshots { bytes } => format!("restarts to take a snapshot every {bytes} bytes"),
        Restart::Reboot { shown } => format!("reboots with its clock at {:?}", span(shown)),
        Restart::Inflate { terms } => format!("restarts {terms} terms ahead"),
        Restart::Upgrade => "or the next server of an earlier version is upgraded".into(),
        Restart::Downgrade { map, lock } => {
            format!("is downgraded to level {map} of maps and {lock} of locks")
        }
    }
}

fn disk(how: DiskFault) -> String {
    match how {
        DiskFault::Hang => "hangs".into(),
        DiskFault::Slow { slower } => format!("is {slower} times slower"),
        DiskFault::Throttle { sync } => format!("needs {:?} for a sync", span(sync)),
        DiskFault::Lane { lane, slower } => {
            let work = match lane % LANES {
                LOG => "writes of the log",
                SNAPSHOTS => "writes of snapshots",
                _ => "reads",
            };
            format!("is {slower} times slower at {work}")
        }
        DiskFault::Shortage => "can't open more files".into(),
        DiskFault::Fill { more } => format!("has room for only {more} more bytes"),
    }
}

fn damage(how: Damage) -> String {
    match how {
        Damage::Rot { part, harm, when, .. } => {
            let when = match when {
                DamageTime::Down => "during a restart",
                DamageTime::Running => "while the server runs",
                DamageTime::Read => "right before its next read",
            };
            format!("{} gets {harm} {when}", file(part))
        }
        Damage::InUse { part, harm } => format!("{} in use {harm}", file(part)),
        Damage::Amnesia { harm } => format!("both copies of the manifest get {harm}"),
        Damage::Lose { part, .. } => format!("{} is lost during a restart", file(part)),
        Damage::Astray { part, way } => format!("the next write to {} is {way}", file(part)),
    }
}

fn file(kind: FileKind) -> &'static str {
    match kind {
        FileKind::Log => "a segment of the log",
        FileKind::Snapshot => "a snapshot",
        FileKind::Manifest => "a copy of the manifest",
        FileKind::Mark => "the mark of the log",
    }
}

fn client(how: ClientFault) -> String {
    match how {
        ClientFault::Cut => "loses its connections".into(),
        ClientFault::Kill { down } => format!("is killed, and is down for {:?}", span(down)),
        ClientFault::Pause { lasts } => {
            format!("or a client that holds a lock is paused for {:?}", span(lasts))
        }
        ClientFault::NearExpiry { after, lasts } => {
            format!("is paused for {:?}, and the leader is lost after {:?}", span(lasts), span(after))
        }
    }
}
