//! The faults that add, stop and destroy instances of a service.

use super::{Fault, Injection};
use crate::shared::state;
use crate::world::AfterStop;
use crate::{Source, World};

impl World {
    pub(super) fn change_instances(&mut self, injection: Injection) {
        let Injection { fault, machine, until, detail, random_faults_end } = injection;
        // A random fault may destroy data only if the cluster can survive the loss. This check doesn't apply
        // to a fault that the test injected explicitly.
        let may_lose = move || random_faults_end.is_none() || state().survives_a_loss();
        let name = state().machines[machine].name.clone();
        match fault {
            Fault::Restart => self.ask_to_stop(machine, AfterStop::Restart(until)),
            Fault::ReplaceInstance => {
                self.add_instance();
                state().at(until, move |world| {
                    if may_lose() {
                        world.ask_to_stop(machine, AfterStop::Removal);
                    }
                });
            }
            Fault::ScaleOut => {
                let names: Vec<String> = (0..=detail % 3).map(|_| self.add_instance()).collect();
                state().at(until, move |world| {
                    // Don't stop several voters at the same time, because the cluster couldn't recover if
                    // their handoffs failed.
                    let is_safe =
                        random_faults_end.is_none() || (may_lose() && state().voters_among(&names) <= 1);
                    for name in names.iter().filter(|_| is_safe) {
                        world.ask_to_stop(world.machine(name), AfterStop::Removal);
                    }
                });
            }
            Fault::LoseInstance if state().is_staying_server(machine) && may_lose() => {
                self.kill_instance(&name);
                state().at(until, |world| drop(world.add_instance()));
            }
            Fault::LoseDisk if state().is_staying_server(machine) && may_lose() => {
                state().say(Some(machine), Source::Fault, "crashes, and loses its disk".into());
                state().end_process(machine, false);
                self.drop_process(machine);
                let mut state = state();
                state.lose_disk(machine);
                state.plan_restart(machine, until);
            }
            _ => {}
        }
    }
}
