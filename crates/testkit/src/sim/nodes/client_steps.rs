//! Runs a client one step at a time, by passing inputs to its core and carrying out the core's outputs.

use atomix_protocol::client::EndReason;
use atomix_session::core::{Core, Input, Output};

use crate::sim::checks::{Check, Subject, lock_exclusion};
use crate::sim::devices::network::Delivery;
use crate::sim::nodes::client::{Client, ClientContext};
use crate::sim::nodes::server::Server;
use crate::sim::run::coverage::Situation;
use crate::sim::run::settings::{MILLISECOND, Time};
use crate::sim::run::world::World;
use crate::sim::trace::wording::list;
use crate::sim::trace::{Actor, wording};

impl World {
    /// Starts a client's process, or opens its next session.
    pub(crate) fn start_client(&mut self, number: usize) -> Check {
        let servers = self.servers.iter().map(Server::address).collect();
        let client = &mut self.clients[number];
        client.start(client.clock.read(self.now), &self.settings, servers);
        let wait = client.think(&self.settings);
        self.client_after(wait, number, move |world| world.on_think(number));
        self.drain_client(number)
    }

    /// Starts a client later, unless it changes in between.
    pub(crate) fn start_client_after(&mut self, wait: Time, number: usize) {
        self.client_after(wait, number, move |world| world.start_client(number));
    }

    /// Stops a client's process.
    pub(crate) fn stop_client(&mut self, number: usize) {
        self.disconnect_client(number);
        self.clients[number].stop();
    }

    fn disconnect_client(&mut self, number: usize) {
        self.network.gone(self.now, self.servers.len() + number, false);
        self.settle_network();
    }

    pub(crate) fn tell_client(&mut self, number: usize, delivery: Delivery) -> Check {
        let input = match delivery {
            Delivery::Dialed(link) => Input::Dialed(link),
            Delivery::Closed(link) => Input::Closed(link),
            Delivery::Frame(link, frame) => {
                self.add_to_hash(frame.len() as u64);
                Input::Frame(link, frame)
            }
            Delivery::Accepted(_) => return Ok(()),
        };
        let client = &mut self.clients[number];
        client.session.inbox.push_back(input);
        if client.paused > 0 { Ok(()) } else { self.iterate_client(number, true) }
    }

    /// Carries out the outputs of the client core and checks them.
    pub(crate) fn drain_client(&mut self, number: usize) -> Check {
        self.iterate_client(number, false)
    }

    /// Lets the users of a client act, and carries out what they have submitted.
    pub(crate) fn with_client(
        &mut self,
        number: usize,
        act: impl FnOnce(&mut Client, &mut ClientContext<'_>),
    ) -> Check {
        let (client, mut context) = self.client_and_context(number);
        act(client, &mut context);
        self.drain_client(number)
    }

    /// The driver of a real client does the same. `receives` decides whether the core gets the waiting
    /// inputs.
    fn iterate_client(&mut self, number: usize, receives: bool) -> Check {
        let Some(core) = self.client_and_context(number).0.core.clone() else { return Ok(()) };
        loop {
            let outputs = core.turn(&mut || self.clients[number].session.inbox.pop_front_if(|_| receives));
            self.add_to_hash(outputs.len() as u64);
            outputs.iter().try_for_each(|output| self.check_client(number, output))?;
            for output in core.complete(outputs) {
                self.carry_out_client(number, output);
            }
            let client = &mut self.clients[number];
            client.run_application(&mut self.model).context(|| "in its program".into()).at_client(number)?;
            if !client.note_submitted(&mut self.model) {
                break;
            }
        }
        self.settle_network();
        self.set_client_timer(number);
        let deduplicated = core.with(|core| core.events_deduplicated());
        let before = std::mem::replace(&mut self.clients[number].session.deduplicated, deduplicated);
        self.coverage.count(Situation::EventDeduplicated, deduplicated - before);
        self.clients[number].check_promises(self.now, &self.model).at_client(number)?;
        lock_exclusion::check_exclusive(&self.clients, number, self.now, &self.model).at_client(number)
    }

    fn carry_out_client(&mut self, number: usize, output: Output) {
        let node = self.servers.len() + number;
        match output {
            Output::Dial(link, address) => self.dial(node, link, &address),
            Output::Send(link, frame) => {
                self.count_spare_use(number, link, &frame);
                self.send_frame(node, link, frame.clone());
                self.after_client_frame(number, link, frame.first().copied());
            }
            Output::Close(link) => self.network.close(self.now, node, link),
            _ => {}
        }
    }

    /// Traces and checks what a client has received.
    fn check_client(&mut self, number: usize, output: &Output) -> Check {
        let seed = self.seed;
        let actor = Actor::Client(number);
        if matches!(output, Output::Opened(_) | Output::State(_)) {
            self.trace_change(actor, |world| wording::client_output(world, number, output));
        } else {
            self.trace_detail(actor, |world| wording::client_output(world, number, output));
        }
        let (client, mut context) = self.client_and_context(number);
        let checked = client.receive(seed, output, &mut context);
        let session = client.session.id;
        checked.context(|| format!("got {output:?} in session {}", list(session))).at(actor)
    }

    fn set_client_timer(&mut self, number: usize) {
        let client = &mut self.clients[number];
        let deadline = client.ask_core(Core::next_deadline).flatten();
        if let Some(due) = client.session.timer.set(self.now, &client.clock, deadline) {
            self.client_after(due - self.now, number, move |world| world.on_client_timer(number));
        }
    }

    fn on_client_timer(&mut self, number: usize) -> Check {
        let client = &mut self.clients[number];
        if !client.session.timer.fires(self.now) || client.paused > 0 {
            return Ok(());
        }
        let local = client.clock.read(self.now);
        if client.ask_core(Core::next_deadline).flatten().is_none_or(|deadline| deadline > local) {
            self.set_client_timer(number);
            return Ok(());
        }
        self.drain_client(number)?;
        let deadline = self.clients[number].ask_core(Core::next_deadline).flatten();
        self.clients[number].session.timer.check_spin(local, deadline).at_client(number)
    }

    /// The user begins an operation and plans the next one.
    fn on_think(&mut self, number: usize) -> Check {
        let client = &mut self.clients[number];
        if client.core.is_none() || client.retired {
            return Ok(());
        }
        let epoch = client.epoch;
        let wait = client.think(&self.settings);
        if client.paused > 0 {
            self.client_after(wait, number, move |world| world.on_think(number));
            return Ok(());
        }
        if client.is_over() {
            // A client core has one session, so the user needs a new core.
            if !client.ends_session() {
                self.client_after(wait, number, move |world| world.on_think(number));
                return self.drain_client(number);
            }
            self.disconnect_client(number);
            self.start_client_after(wait, number);
            return Ok(());
        }
        self.may_fail_client(number)?;
        let (client, mut context) = self.client_and_context(number);
        if client.epoch != epoch {
            return Ok(());
        }
        client.watcher.take(context.coverage)?;
        client.act(&mut context);
        self.client_after(wait, number, move |world| world.on_think(number));
        for guard in std::mem::take(&mut self.clients[number].contender.writes) {
            // Some writes of holders reach the guarded file very late.
            let random = &mut self.randoms.guarded;
            let late = 2 * self.settings.session_timeout.1;
            let wait =
                if random.chance(0.7) { random.exponential(5 * MILLISECOND) } else { random.below(late) };
            self.call_after(wait, move |world| {
                world.workload.guarded_file.write(guard, &world.model, &mut world.coverage)
            });
        }
        self.drain_client(number)
    }

    /// Continues a paused client.
    pub(crate) fn wake_client(&mut self, number: usize) -> Check {
        let client = &self.clients[number];
        let expired = client.end_reason(&self.model) == Some(EndReason::Expired);
        self.coverage
            .count(Situation::HolderOverslept, u64::from(expired && client.contender.guards().count() > 0));
        self.iterate_client(number, true)
    }
}
