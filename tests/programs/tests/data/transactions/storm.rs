//! Injects many faults into a short run. The applications all act at regular times, called *beats*, and each
//! fault starts just after a beat, while transactions are in progress.

use std::time::Duration;

use atomix::Atomix;
use atomix_programs::{PROGRAMS, deploy_with_timeout};
use atomix_sim::{Fault, Process, World, now};
use tokio::time::sleep;

use crate::data::program::{Step, excuse};

/// Programs act at multiples of this time, so that their transactions overlap.
const BEAT: Duration = Duration::from_millis(150);
/// So short that the longer faults end sessions.
const SESSION_TIMEOUT: Duration = Duration::from_millis(500);
/// Longest duration of a fault, in milliseconds.
const LONGEST: [u64; 2] = [200, 1_200];

const OF_SERVERS: &[Fault] = &[
    Fault::Pause,
    Fault::Crash,
    Fault::PowerCut,
    Fault::Blackout,
    Fault::Isolate,
    Fault::Partition,
    Fault::ResetConnections,
    Fault::SlowDisk,
    Fault::FullDisk,
    Fault::ChangeLeader,
];
const OF_PROGRAMS: &[Fault] = &[Fault::Pause, Fault::Crash, Fault::Isolate, Fault::ResetConnections];

fn until_beat() -> Duration {
    BEAT - Duration::from_micros((now().as_micros() % BEAT.as_micros()) as u64)
}

/// Waits for the next beat.
pub(super) async fn beat() {
    sleep(until_beat()).await;
}

/// A deployment that faults can hit.
pub(super) struct Storm {
    servers: Vec<String>,
}

impl Storm {
    /// Starts a cluster, and the program on each machine. Only a fault may cause its error.
    pub(super) fn deploy(
        world: &mut World,
        program: impl AsyncFn(Process, Atomix) -> Step + 'static,
    ) -> Self {
        let program = async move |process, atomix| Ok(program(process, atomix).await.inspect_err(excuse)?);
        Storm { servers: deploy_with_timeout(world, |registry| registry, SESSION_TIMEOUT, program) }
    }

    /// Begins a fault after every second beat on average. Returns when all are over.
    pub(super) fn inject_faults(&self, world: &mut World, beats: u32) {
        let end = now() + BEAT * (beats + 1);
        for _ in 0..beats {
            let delay = Duration::from_micros(world.random(0..8_000));
            world.run_for(until_beat() + delay);
            if world.random(0..2) == 0 {
                continue;
            }
            let (machine, fault) = if world.random(0..2) == 0 {
                (pick(world, &self.servers), pick(world, OF_SERVERS))
            } else {
                (pick(world, &PROGRAMS).into(), pick(world, OF_PROGRAMS))
            };
            let longest = pick(world, &LONGEST);
            let time = Duration::from_millis(world.random(longest / 4..longest));
            world.inject(&machine, fault, time.min(end - now()));
        }
        world.run_for(end - now());
    }
}

fn pick<T: Clone>(world: &mut World, all: &[T]) -> T {
    all[world.random(0..all.len() as u64) as usize].clone()
}

/// Repeats a step until it succeeds. The cluster may still be recovering from the last faults.
pub(super) async fn retry<T>(step: impl AsyncFn() -> Step<T>) -> T {
    loop {
        match step().await {
            Ok(result) => return result,
            Err(error) => excuse(&error),
        }
        beat().await;
    }
}
