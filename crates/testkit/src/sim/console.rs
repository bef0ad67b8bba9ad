//! Operator at a console: a client that requests configuration changes and transfers from whole servers.

use atomix_protocol::change::{ChangeRefused, TransferRefused};
use atomix_protocol::client::{ClientRequest, ClientResponse, Manage, ManageAction, ManageOutcome};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Hello;
use atomix_protocol::{BootNonce, GroupId, LinkId, Term};
use atomix_raft::Raft;

use super::check::Check;
use super::coverage::Situation;
use super::faults::Class;
use super::network::{Node, Told};
use super::outsiders::Asking;
use super::server::server_at;
use super::world::World;

/// Number of times that a request follows a redirection to the leader.
const REDIRECTIONS: u32 = 3;

impl World {
    /// Node of the console in the network, after the clients.
    pub(super) fn console_node(&self) -> Node {
        self.servers.len() + self.clients.len()
    }

    /// Sends a request to a leader.
    pub(super) fn ask_console(&mut self, leader: Node, action: ManageAction) {
        let patience = 10 * self.settings.longest_election();
        if self.console.asking.as_ref().is_none_or(|asking| self.now - asking.since >= patience) {
            let action = match action {
                ManageAction::Change(change) if self.randoms.operator.chance(0.1) => {
                    ManageAction::Plan(change)
                }
                action => action,
            };
            self.dial_console(leader, action, REDIRECTIONS);
        }
    }

    /// Ends the console. A request in progress is lost.
    pub(super) fn end_console(&mut self) {
        self.console.late = match self.console.asking.take() {
            Some(Asking { action: ManageAction::Change(change), .. }) => Some(change),
            _ => None,
        };
        self.network.gone(self.now, self.console_node(), false);
        self.settle_network();
    }

    /// Closes the connection of the request in progress, and returns the request.
    fn hang_up(&mut self) -> Option<Asking> {
        let node = self.console_node();
        self.console.asking.take().inspect(|asking| self.network.close(self.now, node, asking.link))
    }

    fn dial_console(&mut self, server: Node, action: ManageAction, redirections: u32) {
        self.hang_up();
        self.console.links += 1;
        let (link, term) = (LinkId(self.console.links), Term::default());
        self.console.asking = Some(Asking { link, server, action, since: self.now, redirections, term });
        self.network.dial(self.now, self.console_node(), link, server);
        self.settle_network();
    }

    pub(super) fn tell_console(&mut self, told: Told) -> Check {
        let Some(Asking { link, .. }) = self.console.asking else { return Ok(()) };
        match told {
            Told::Dialed(dialed) if dialed == link => {
                let hello = Hello::of_client(None, BootNonce(self.randoms.operator.next()));
                self.send_frame(self.console_node(), link, Frame::Hello(hello).encode(GroupId::DEFAULT));
            }
            Told::Closed(closed) if closed == link => self.console.asking = None,
            Told::Frame(from, frame) if from == link => match Frame::decode(&frame) {
                Ok(Frame::Hello(_)) => self.put_request()?,
                Ok(Frame::Response(ClientResponse::Managed(managed))) if managed.ticket == link.0 => {
                    self.on_managed(managed.outcome)?;
                }
                // Other messages that servers send to clients.
                Ok(Frame::Response(response)) if !matches!(response, ClientResponse::Managed(_)) => {}
                _ => drop(self.hang_up()),
            },
            _ => {}
        }
        self.settle_network();
        Ok(())
    }

    fn put_request(&mut self) -> Check {
        let Some(asking) = &mut self.console.asking else { return Ok(()) };
        let (link, server, action) = (asking.link, asking.server, asking.action.clone());
        asking.term = self.servers[server].raft().map(Raft::term).unwrap_or_default();
        let frame = Frame::Request(ClientRequest::Manage(Manage { ticket: link.0, action: action.clone() }));
        self.send_frame(self.console_node(), link, frame.encode(GroupId::DEFAULT));
        if let ManageAction::Transfer(Some(target)) = action {
            self.strike_target(server, target)?;
        } else if let ManageAction::Change(change) = action {
            self.console.open.push(change);
            if self.occurs(Class::M3, 0.3) {
                self.interrupt_change(server, self.settings.write_time(3));
            }
        }
        Ok(())
    }

    /// A request has ended. The outcome must be true.
    fn on_managed(&mut self, outcome: ManageOutcome) -> Check {
        let Some(Asking { server, action, redirections, term, .. }) = self.hang_up() else { return Ok(()) };
        self.trace.change(self.now, || format!("answer: {outcome:?}"));
        if let ManageAction::Change(change) | ManageAction::Plan(change) = &action {
            let is_plan = matches!(action, ManageAction::Plan(_));
            match &outcome {
                ManageOutcome::Changed(configuration) => {
                    self.count_change(server, change);
                    self.checker.membership.check_changed(change, configuration)?;
                }
                ManageOutcome::Planned(plan) if plan.refused.is_none() => {
                    self.checker.membership.check_planned(change, &plan.configuration)?;
                }
                ManageOutcome::ChangeRefused(_) if !is_plan => self.console.refused(change),
                _ => {}
            }
        }
        match outcome {
            ManageOutcome::Transferred(to) => {
                self.coverage.count(Situation::Transferred, 1);
                self.check_transferred(term, to)?;
            }
            ManageOutcome::ChangeRefused(ChangeRefused::NotLeader { leader: Some(address) })
            | ManageOutcome::TransferRefused(TransferRefused::NotLeader { leader: Some(address) })
                if redirections > 0 =>
            {
                let Some(leader) = server_at(&address) else { return Ok(()) };
                self.dial_console(leader, action, redirections - 1);
            }
            ManageOutcome::ChangeRefused(_) => self.coverage.count(Situation::ChangeRefused, 1),
            _ => {}
        }
        Ok(())
    }
}
