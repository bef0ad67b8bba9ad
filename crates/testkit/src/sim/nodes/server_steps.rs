//! Runs a server one step at a time. Each step passes the waiting inputs to the server, carries out its
//! outputs, and then runs the checks.

use atomix_engine::{Engine, Input as EngineInput, Notice, Output, StopReason};
use atomix_protocol::client::{ClientResponse, EndReason};
use atomix_protocol::codec::Frame;
use atomix_protocol::envelope::OperationStatus;
use atomix_protocol::{Address, EntryKind, Index, LinkId};
use atomix_raft::Role;
use bytes::Bytes;

use crate::sim::checks::checkers::check_sent;
use crate::sim::checks::{Check, Invariant, Subject, lease_safety, size_limits, state_machine_safety};
use crate::sim::devices::disk::Job;
use crate::sim::devices::network::{Delivery, Node, Reach};
use crate::sim::faults::Class;
use crate::sim::faults::divergence::with_error;
use crate::sim::nodes::raft_only::ServerOutput;
use crate::sim::nodes::server::{Input, Machine, Process, server_at};
use crate::sim::nodes::storage_threads::{Task, WriteKind, lane_of};
use crate::sim::nodes::versions::Version;
use crate::sim::run::coverage::Situation;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::Random;
use crate::sim::run::settings::Time;
use crate::sim::run::world::World;
use crate::sim::trace::{Actor, wording};
use crate::sim::workload::operation::is_refusal;

impl World {
    pub(crate) fn tell_server(&mut self, server: Node, delivery: Delivery) -> Check {
        let input = match delivery {
            Delivery::Dialed(link) => EngineInput::Dialed(link),
            Delivery::Closed(link) => EngineInput::Closed(link),
            Delivery::Frame(link, frame) => {
                self.add_to_hash(frame.len() as u64);
                EngineInput::Frames(link, vec![frame])
            }
            Delivery::Accepted(connection) => {
                let Some(Machine::Full(engine)) = self.servers[server].machine_mut() else { return Ok(()) };
                let link = engine.accept();
                self.network.accepted(connection, link);
                self.report_handshake(server);
                EngineInput::Accepted(link)
            }
        };
        self.give(server, Input::Common(input))
    }

    /// Delivers an input to a server. The server handles it at once or with the next batch.
    pub(crate) fn give(&mut self, server: Node, input: Input) -> Check {
        let at = &mut self.servers[server];
        let Some(process) = at.process.as_mut() else { return Ok(()) };
        at.inbox.push_back(input);
        if at.paused > 0 || process.wake {
            return Ok(());
        }
        if self.settings.batch == 0 {
            return self.step(server);
        }
        let wait = self.randoms.workload.below(self.settings.batch);
        self.wake_after(wait, server);
        Ok(())
    }

    /// Lets a server handle its inbox after a time, unless that is scheduled already.
    pub(crate) fn wake_after(&mut self, wait: Time, server: Node) {
        let Some(Process { wake: wake @ false, .. }) = &mut self.servers[server].process else { return };
        *wake = true;
        self.server_after(wait, server, move |world| {
            let at = &mut world.servers[server];
            if let Some(process) = &mut at.process {
                process.wake = false;
            }
            if at.is_running() { world.step(server) } else { Ok(()) }
        });
    }

    /// Handles all inputs in one batch.
    pub(crate) fn step(&mut self, server: Node) -> Check {
        self.watch_rival(server);
        let asked = if self.profile == Profile::Full {
            self.checkers.follower_freshness.before_step(&self.history, &self.servers[server], self.now)
        } else {
            Vec::new()
        };
        let error = self.draw_error(server);
        let at = &mut self.servers[server];
        if at.process.is_none() {
            return Ok(());
        }
        let (emitted, has_erred) = with_error(error, || at.iterate(at.clock.read(self.now)));
        if has_erred {
            self.on_wrong_command(server);
        }
        self.await_call(server);
        self.add_to_hash(server as u64 + emitted.len() as u64 * 8);
        self.checkers.follower_freshness.after_step(
            &self.history,
            &self.servers[server],
            asked,
            self.now,
            &self.settings,
        );
        self.record_stamps(server);
        if self.panics(server) {
            return Ok(());
        }
        if self.stands_still(&emitted) {
            return self.stand_still(server, emitted);
        }
        self.finish_step(server, emitted)
    }

    /// Records the true time of the entries that a server has just appended as leader.
    pub(crate) fn record_stamps(&mut self, server: Node) {
        let before_pause = self.servers[server].stamped_before_pause.take();
        let time_of =
            |index| before_pause.filter(|(last, _)| index <= *last).map_or(self.now, |(_, time)| time);
        if let Some(raft) = self.servers[server].raft().filter(|_| !self.is_foreign(server)) {
            self.checkers.no_early_deadline.record(raft, time_of);
        }
    }

    /// Carries out the outputs of a step, and checks the server.
    pub(crate) fn finish_step(&mut self, server: Node, emitted: Vec<ServerOutput>) -> Check {
        emitted.into_iter().try_for_each(|one| self.carry_out(server, one)).at_server(server)?;
        self.settle_network();
        self.observe(server).at_server(server)?;
        self.check_rival(server).at_server(server)?;
        self.check_majority_kept(server).at_server(server)?;
        self.set_server_timer(server);
        if self.servers[server].engine().is_some_and(Engine::has_work) {
            self.wake_after(1, server);
        }
        let at = &mut self.servers[server];
        let Some(Process { timer, machine, .. }) = &mut at.process else { return Ok(()) };
        timer.check_spin(at.clock.read(self.now), machine.next_deadline()).at_server(server)
    }

    fn carry_out(&mut self, server: Node, emitted: ServerOutput) -> Check {
        // A notice has a line of its own, as a change.
        if !matches!(emitted, ServerOutput::Common(Output::Notice(_))) {
            self.trace_detail(Actor::Server(server), |world| wording::server_output(world, server, &emitted));
        }
        match emitted {
            ServerOutput::Common(output) => self.carry_out_common(server, output),
            ServerOutput::Message(to, message) => self.send_message(server, to, message),
            ServerOutput::Acknowledged(proposal, id) => {
                // The checker must know the commit before the acknowledgement.
                self.observe(server)?;
                self.coverage.operations += 1;
                self.workload.proposals.acknowledged(proposal, id, &self.history.ledger)
            }
            ServerOutput::ReadsReady(reads, index, not_after) => {
                let at = &mut self.servers[server];
                let local = at.clock.read(self.now);
                for read in reads {
                    if not_after.is_none_or(|not_after| local <= not_after) {
                        self.coverage.reads += u64::from(self.workload.proposals.ready(read, index)?);
                    } else if let Some(Machine::Core(host)) = at.machine_mut() {
                        host.read_again(local, read);
                    }
                }
                Ok(())
            }
        }
    }

    pub(crate) fn carry_out_common(&mut self, server: Node, output: Output) -> Check {
        match output {
            Output::Dial(link, address) => self.dial(server, link, &address),
            Output::Send(link, frame) => self.send(server, link, frame)?,
            Output::Answer { not_after, .. } => self.answer_by_lease(server, output, not_after)?,
            Output::Close(link) => self.network.close(self.now, server, link),
            Output::Notice(notice) => self.on_notice(server, &notice)?,
            Output::Stop(reason) if self.is_foreign(server) => {
                self.foreign_stops(server, &reason.to_string())
            }
            Output::Stop(StopReason::Damaged(_)) if self.decides_alone_in_vain(server) => {
                self.stops_for_damage(server)
            }
            Output::Stop(StopReason::Restore(_)) if self.has_lost_older_entries(server) => {
                self.restart_for_damage(server)
            }
            Output::Stop(reason) => {
                // A leader may stop in the very step in which it commits, and no other server knows of that.
                if let Some(raft) = self.servers[server].raft() {
                    self.checkers.on_step(&mut self.history, server, raft)?;
                    self.extend_model()?;
                }
                self.unreadable(server, Invariant::NoUnexpectedStop, format!("stops: {reason}"))?
            }
            Output::ReleaseMemory => {}
            other => self.start_task(server, other)?,
        }
        Ok(())
    }

    pub(crate) fn dial(&mut self, node: Node, link: LinkId, address: &Address) {
        let Some(to) = server_at(address) else { return };
        if self.is_beyond_reach(node, to) {
            return;
        }
        // Clients find a server by its name, even after a move.
        if node < self.servers.len() && !self.servers[to].is_reached_at(address) {
            return self.network.dial_in_vain(self.now, node, link);
        }
        let to = if node < self.servers.len() && self.is_deceived(to) { self.impostor_node() } else { to };
        self.network.dial(self.now, node, link, to);
    }

    /// Checks a frame of a server and sends it.
    fn send(&mut self, server: Node, link: LinkId, frame: Bytes) -> Check {
        size_limits::check_frame(&frame)?;
        match (Frame::decode(&frame), self.network.other_end(server, link)) {
            (Ok(Frame::Peer(message)), Some(to)) if !self.is_foreign(server) => {
                // Another server may have got this address since the dial.
                let to = self.servers.get(to).and_then(|to| to.id);
                let to = to.filter(|to| self.links_with(server, *to).contains(&link));
                check_sent(&self.history, server, to, &message)?;
            }
            (Ok(Frame::Response(ClientResponse::Event(header, bodies))), client) => {
                let duplicates = self.faults.swarm.rate(Class::MessageDuplication);
                if self.faults.enabled && duplicates > 0.0 && self.randoms.message.chance(duplicates) {
                    // A leader repeats events if it does not know whether they arrived.
                    self.coverage.fault(Class::MessageDuplication);
                    self.send_frame(server, link, frame.clone());
                }
                let rare = client.is_some_and(|to| self.model.reference.sent(server, to, header, &bodies));
                self.send_frame(server, link, frame);
                self.after_event(server, link, rare);
                return Ok(());
            }
            (Ok(Frame::Response(response)), _) => {
                let version = self.servers[server].version;
                if let ClientResponse::Answer(header, body) = &response
                    && version != Version::NEWEST
                    && is_refusal(body, OperationStatus::UnknownOperation)
                {
                    self.model.refusals.insert((header.index.to_application(), version));
                }
                self.checkers.follower_freshness.check_response(&self.servers[server], link, &response)?
            }
            _ => {}
        }
        self.send_frame(server, link, frame);
        Ok(())
    }

    pub(crate) fn send_frame(&mut self, node: Node, link: LinkId, frame: Bytes) {
        let other = self.network.other_end(node, link);
        let peer = other.and_then(|other| self.servers.get(other)).map_or(Reach::Up, |server| server.reach);
        self.network.send(self.now, node, link, frame, peer);
    }

    fn on_notice(&mut self, server: Node, notice: &Notice) -> Check {
        self.trace_change(Actor::Server(server), |world| wording::notice(world, notice));
        match notice {
            Notice::SnapshotInstalled(_) => self.installed(),
            Notice::UpgradeHeld(_) => self.coverage.count(Situation::UpgradeHeld, 1),
            Notice::Differs { .. } => self.coverage.divergence.reported += 1,
            Notice::CopyDiffers { path, split } => {
                self.coverage.divergence.reported += 1;
                check!(
                    Invariant::StateMachineSafety,
                    self.has_divergence(),
                    "the comparison finds {split:?} in {path}"
                )?
            }
            Notice::HungCall(call) => self.model.hung.extend(call.session),
            Notice::FilesReplaced => self.coverage.count(Situation::FilesReplaced, 1),
            Notice::Failed { told, why } => {
                self.check_failure_has_cause(server, why)?;
                self.coverage.count(Situation::LastWord, u64::from(told.is_some()))
            }
            Notice::Role { role, term, .. } => {
                self.add_to_hash(term.0);
                if *role == Role::Leader {
                    let rebooted = std::mem::take(&mut self.servers[server].faults.rebooted);
                    self.coverage.faults_of(Class::ClockRestart, u64::from(rebooted));
                    self.ask_early(server);
                    self.after_lost_leader();
                    lease_safety::check_elected(&self.servers, server, self.now)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn start_task(&mut self, server: Node, output: Output) -> Check {
        self.check_silent(server, &output)?;
        if let Output::ReadChunk { to, meta, .. } = &output {
            self.on_snapshot_for(server, *to, meta.last.index);
        }
        self.servers[server].restored &= !matches!(output, Output::AcknowledgeCopy);
        let Some(lane) = lane_of(&output) else {
            return fail!(Invariant::NoUnexpectedStop, "asks for the unknown {output:?}");
        };
        if let Output::Write(token, batch) = &output
            && !self.is_foreign(server)
        {
            self.checkers.on_write(&mut self.history, server, *token, batch)?;
            self.may_lose_leader(server, batch);
        }
        let Some(process) = self.servers[server].process.as_mut() else { return Ok(()) };
        process.threads.push(lane, output);
        self.start_lane(server, lane)
    }

    pub(crate) fn start_lane(&mut self, server: Node, lane: usize) -> Check {
        if self.servers[server].faults.broken {
            return Ok(());
        }
        self.begin_task(server, lane);
        self.may_misdirect(server, lane);
        self.may_damage_read(server, lane);
        let at = &mut self.servers[server];
        let Some(process) = at.process.as_mut() else { return Ok(()) };
        let syncs = process.threads.next(lane).map_or(0, Task::syncs);
        if matches!(process.threads.next(lane), Some(Task::Do(Output::Scrub(_)))) {
            at.damage.scrub.on_step(&at.disk.lock());
        }
        let started = process.threads.start(lane);
        self.look_for_stray(server);
        self.look_for_room(server);
        let job = match started {
            Ok(Some(job)) => job,
            Ok(None) => return Ok(()),
            Err(error) => return self.task_fails(server, lane, &error),
        };
        self.look_for_failed_read(server);
        let at = &mut self.servers[server];
        let Some(process) = at.process.as_mut() else { return Ok(()) };
        let (least, mean) = self.settings.disk_latency;
        let wait = (least + self.randoms.storage.exponential(mean)).saturating_mul(at.slower);
        let wait = wait.saturating_mul(at.faults.lanes[lane].unwrap_or(1)) + syncs * at.faults.sync;
        if let Some(armed) = at.armed.take_if(|armed| process.threads.is_at(lane, armed.moment)) {
            let early = Random::of(armed.seed).below(wait + 1);
            self.crash_after(early, server, armed);
        }
        self.server_after(wait, server, move |world| world.on_lane(server, lane, job));
        Ok(())
    }

    pub(crate) fn on_lane(&mut self, server: Node, lane: usize, job: Job) -> Check {
        let foreign = self.is_foreign(server);
        let at = &mut self.servers[server];
        let Some(process) = at.process.as_mut() else { return Ok(()) };
        let is_at = |moment| process.threads.is_at(lane, moment);
        let lacks_file = at.faults.shortages > 0 && (is_at(WriteKind::Roll) || is_at(WriteKind::Snapshot));
        if at.hung > 0 || lacks_file {
            return Ok(());
        }
        let Some(running) = process.threads.done(lane, job) else { return Ok(()) };
        if let Some(EngineInput::Written(token)) = running.reports.first() {
            self.trace_detail(Actor::Server(server), |_| format!("has made write {token} durable"));
        }
        if !foreign {
            self.checkers.on_task_done(&mut self.history, server, &running).at_server(server)?;
        }
        running.reports.iter().try_for_each(|report| self.check_damage_report(server, report))?;
        self.start_lane(server, lane)?;
        for report in running.reports {
            self.count_room(server, &report);
            self.give(server, Input::Common(report))?;
        }
        Ok(())
    }

    pub(crate) fn set_server_timer(&mut self, server: Node) {
        let at = &mut self.servers[server];
        let Some(process) = at.process.as_mut() else { return };
        if let Some(due) = process.timer.set(self.now, &at.clock, process.machine.next_deadline()) {
            self.server_after(due - self.now, server, move |world| world.on_server_timer(server));
        }
    }

    fn on_server_timer(&mut self, server: Node) -> Check {
        let at = &mut self.servers[server];
        let Some(process) = at.process.as_mut() else { return Ok(()) };
        if process.timer.fires(self.now) && at.paused == 0 {
            if process.machine.next_deadline().is_some_and(|deadline| deadline <= at.clock.read(self.now)) {
                return self.give(server, Input::Common(EngineInput::Tick));
            }
            self.set_server_timer(server);
        }
        Ok(())
    }

    /// Checks the server that has stepped.
    fn observe(&mut self, server: Node) -> Check {
        let at = &self.servers[server];
        let Some(raft) = at.raft() else { return Ok(()) };
        self.checkers.term_stability.on_step(server, raft.term(), self.now, &self.settings);
        let seen = self.checkers.on_step(&mut self.history, server, raft)?;
        self.checkers.backlog.on_step(at, raft, &self.settings)?;
        let id = raft.server();
        let receives = raft.is_installing();
        let at = &mut self.servers[server];
        let joined = at.id.replace(id).is_none() && at.joins;
        self.coverage.count(Situation::Joined, u64::from(joined));
        let received_before = std::mem::replace(&mut at.receives, receives);
        if receives && !received_before {
            self.receiving(server);
        }
        self.extend_model()?;
        if let Some(applied) = seen {
            self.add_to_hash(applied.0);
            if self.profile == Profile::Core || self.checkers.state_machine_safety.is_sampled(applied) {
                self.compare_state(server, applied)?;
            }
        }
        self.take_stats(server);
        let sessions = self.servers[server].engine_with_state().map_or(0, |engine| engine.table().len());
        size_limits::check_sessions(sessions, &self.settings)
    }

    /// Compares the state of a server with the committed log.
    pub(crate) fn compare_state(&mut self, server: Node, applied: Index) -> Check {
        let Some(Process { machine, call: None, .. }) = &self.servers[server].process else { return Ok(()) };
        if self.is_suspect(server) {
            // The servers must find wrong copies themselves.
            return state_machine_safety::check_table(&self.model, machine, applied);
        }
        let checked =
            self.checkers.state_machine_safety.check(&self.history, &self.model, server, machine, applied);
        let had_peer = match checked {
            Err(failure) if self.has_divergence() && failure.invariant == Invariant::StateMachineSafety => {
                return fail!(Invariant::DivergenceSafety, "has lost a right copy: {}", failure.detail);
            }
            checked => checked?,
        };
        self.coverage.digests += u64::from(had_peer);
        Ok(())
    }

    /// Applies the newly committed entries to the model.
    fn extend_model(&mut self) -> Check {
        while let Some(committed) = self.history.ledger.at(self.model.log_index.next()) {
            self.coverage.committed += 1;
            self.coverage.count(Situation::TwoVersions, u64::from(self.is_mixed()));
            let entry = committed.entry.clone();
            if entry.kind == EntryKind::Configuration {
                self.configured();
            }
            if self.profile == Profile::Core {
                self.model.log_index = entry.id.index;
            } else if let Some((session, reason)) = self.model.apply(&entry)? {
                self.trace.change(self.now, || format!("session {session} ended: {reason:?}"));
                self.coverage.count(Situation::SessionExpired, u64::from(reason == EndReason::Expired));
            }
            self.clients.iter().try_for_each(|client| {
                client.check_promises(self.now, &self.model).at_client(client.number)
            })?;
        }
        for situation in std::mem::take(&mut self.model.situations) {
            self.trace_detail(Actor::Cluster, |_| format!("situation: {}", situation.as_str()));
            self.coverage.count(situation, 1);
        }
        Ok(())
    }
}
