//! Runs the instances of a service, injects their faults, restarts them after crashes, and counts their work.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use atomix_sim::{Fault, Process, Result, World, mark, now};
use tokio::time::sleep;

use super::SECOND;
use super::situation::{Cause, Situation, Symptom};

/// The mark for a unit of healthy work.
pub(super) const DONE: &str = "healthy work";
/// The mark for an error or a crash of a handler.
pub(super) const FAILED: &str = "a handler fails";
/// Number of the instance that may be sick.
const SICK: u32 = 1;
/// Time between two crashes that have no common cause.
const CRASH_GAP: Duration = Duration::from_secs(8);

pub(super) struct Fleet {
    situation: Situation,
    /// Beginning of the measurement.
    begin: Cell<Option<Duration>>,
    /// The machines whose handlers wait for their crash.
    crashing: RefCell<BTreeSet<String>>,
}

/// One process of the service.
pub(super) struct Instance {
    pub(super) process: Process,
    pub(super) number: u32,
    pub(super) fleet: Rc<Fleet>,
}

impl Fleet {
    /// Starts the instances, and lets them settle without faults.
    pub(super) fn start(
        world: &mut World,
        situation: &Situation,
        program: impl AsyncFn(Instance) -> Result + 'static,
    ) -> Rc<Self> {
        let fleet = Rc::new(Fleet {
            situation: situation.clone(),
            begin: Cell::new(None),
            crashing: RefCell::default(),
        });
        let program = Rc::new(program);
        for number in 0..situation.instances {
            let fleet = fleet.clone();
            let program = program.clone();
            world.processes([format!("web-{number}")], async move |process| {
                program(Instance { process, number, fleet: fleet.clone() }).await
            });
        }
        world.run_for(3 * SECOND);
        fleet
    }

    /// Lets the time of the measurement pass, and carries out the crashes.
    pub(super) fn measure(&self, world: &mut World) {
        self.begin.set(Some(now()));
        let end = now() + self.situation.length;
        while now() < end {
            world.run_until(self.situation.length, || now() >= end || !self.crashing.borrow().is_empty());
            for machine in self.crashing.take() {
                world.inject(&machine, Fault::Crash, self.situation.restart_delay);
            }
        }
    }

    /// Returns the time since the measurement began. `None` outside of it.
    pub(super) fn elapsed(&self) -> Option<Duration> {
        Some(now() - self.begin.get()?).filter(|elapsed| *elapsed < self.situation.length)
    }
}

impl Instance {
    /// Does a step of work that takes this time, unless it fails or ends the process.
    pub(super) async fn work(&self, is_bad: bool, time: Duration) -> Result<(), &'static str> {
        let situation = &self.fleet.situation;
        if self.meets_fault(is_bad) && !situation.failure_delay.is_zero() {
            sleep(situation.failure_delay).await;
        }
        // A handler that hangs until the repair goes on.
        if self.meets_fault(is_bad) || self.process.random(0..100) < situation.flaky_percent {
            mark(FAILED);
            if situation.symptom == Symptom::Crash {
                self.fleet.crashing.borrow_mut().insert(self.process.name());
                pending::<()>().await;
            }
            return Err("connection refused");
        }
        sleep(time).await;
        Ok(())
    }

    fn meets_fault(&self, is_bad: bool) -> bool {
        let situation = &self.fleet.situation;
        let Some(elapsed) = self.fleet.elapsed().filter(|elapsed| situation.during.contains(elapsed)) else {
            return false;
        };
        match situation.cause {
            Cause::Work => is_bad,
            Cause::Instance => self.number == SICK,
            Cause::Dependency => true,
            Cause::Nowhere => {
                let is_due = self.process.restarts() == 0 && elapsed >= CRASH_GAP * self.number;
                situation.symptom == Symptom::Crash && is_due
            }
        }
    }
}
