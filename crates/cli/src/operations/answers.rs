//! Interprets the status responses from several addresses: which addresses lead to the same server, and what
//! an operator can do about a server that doesn't respond.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix::admin::members_at;
use atomix::doctor::Outlook;
use atomix::{Member, Status, StatusLink, Transport};
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::exit::Exit;
use crate::operations::status::{Answer, answered};

/// What to do about a server that didn't respond. It is shown with the error, which has the details.
pub(crate) const CHECK: &str = "start the server if it isn't running, or else check its log and the network";

/// One server, with the responses from all addresses that lead to it.
#[derive(Debug)]
pub(crate) struct Server {
    /// The response to display. We prefer a successful response, and break ties in favor of the server's
    /// advertised address.
    pub(crate) answer: Answer,
    pub(crate) others: Vec<Answer>,
}

/// Groups the responses by server, keeping the servers in order of first appearance.
pub(crate) async fn deduplicate(answers: Vec<Answer>) -> Vec<Server> {
    let members = newest_members(&answers).to_vec();
    let advertised = join_all(answers.iter().map(|answer| advertised_address(answer, &members))).await;
    let direct = BTreeSet::from_iter(advertised.iter().cloned());
    let rank = |answer: &Answer| (answer.status.is_ok(), direct.contains(&answer.address));
    let mut servers = Vec::<(String, Server)>::new();
    for (mut answer, address) in answers.into_iter().zip(advertised) {
        let is_same = |(own, server): &&mut (String, Server)| match (&server.answer.status, &answer.status) {
            // Compare the addresses too. The incarnation identifies a data directory, so a server that runs
            // on a copy of a directory has the same incarnation as the original server.
            (Ok(one), Ok(other)) => one.incarnation == other.incarnation && one.address == other.address,
            _ => *own == address,
        };
        let Some((_, server)) = servers.iter_mut().find(is_same) else {
            servers.push((address, Server { answer, others: Vec::new() }));
            continue;
        };
        if rank(&answer) > rank(&server.answer) {
            std::mem::swap(&mut answer, &mut server.answer);
        }
        server.others.push(answer);
    }
    servers.into_iter().map(|(_, server)| server).collect()
}

/// Returns the advertised address of the queried server. If the server didn't respond, looks for it in
/// `members`, and falls back to the queried address unless exactly one member matches.
async fn advertised_address(answer: &Answer, members: &[Member]) -> String {
    match &answer.status {
        Ok(status) => status.client_address.to_string(),
        Err(_) => match members_at(members, &answer.address).await[..] {
            [member] => member.client_address.to_string(),
            _ => answer.address.clone(),
        },
    }
}

fn newest_members(answers: &[Answer]) -> &[Member] {
    answered(answers).max_by_key(|status| status.configuration_index).map_or(&[], |status| &status.members)
}

/// Asks the leader for each member's zone and next planned change if the cluster uses automatic roles.
/// Returns an empty list otherwise, or if this client doesn't have the `manage` permission.
pub(crate) async fn outlooks(
    transport: &dyn Transport,
    leader: Option<&Status>,
    within: Duration,
) -> Vec<Outlook> {
    let ask = async {
        let mut link = StatusLink::open(transport, &leader?.client_address).await.ok()?;
        // Check for automatic roles first. Servers log every denial, so avoid a privileged request that
        // couldn't return anything useful.
        let counters = link.counters().await.ok()?;
        counters.iter().find(|(name, value)| name == "automatic_roles" && *value > 0)?;
        Some(link.setup().await.ok()??.outlooks)
    };
    timeout(within, ask).await.ok().flatten().unwrap_or_default()
}

/// Returns advice for an address that didn't respond, or `None` if the server returned a status or rejected
/// this client.
pub(crate) fn remedy(answer: &Answer, answers: &[Answer], outlooks: &[Outlook]) -> Option<String> {
    answer.status.as_ref().err().filter(|failure| failure.exit != Exit::Refused)?;
    let members = newest_members(answers);
    let is_there = |member: &&Member| member.client_address.as_str() == answer.address;
    let is_led = answered(answers).any(|status| status.leader.is_some());
    Some(match members.iter().find(is_there).map(|member| member.id) {
        Some(id) if is_led => match outlooks.iter().find(|it| it.server == id && it.is_managed) {
            Some(Outlook { next, .. }) if next.is_empty() => format!(
                "{CHECK}; if server {id} is permanently gone, start a new server with the same settings and \
                 an empty data directory, and the leader replaces it automatically"
            ),
            Some(Outlook { next, .. }) => {
                format!("{CHECK}; you don't need to remove server {id}, which {next}")
            }
            None => format!("{CHECK}; if server {id} is permanently gone, run `atomix member remove {id}`"),
        },
        Some(id) => format!(
            "{CHECK}; the cluster has no leader, and server {id} can't be removed until a majority of \
             the voters elects a leader"
        ),
        // A cluster that is still forming, or was just restored, may be waiting for this address.
        None if members.is_empty() || (members.len() == 1 && !is_led) => CHECK.into(),
        None => format!(
            "{CHECK}; this address doesn't belong to any member, so correct it or remove it from \
             --cluster"
        ),
    })
}

#[cfg(test)]
mod tests {
    use atomix::{Incarnation, MemberKind, ServerId};

    use super::*;
    use crate::exit::failure;

    /// Returns the answer of the member with an id, of two.
    fn reached(address: &str, id: u64) -> Answer {
        let member = |id: u64| Member {
            id: ServerId(id),
            incarnation: Incarnation(id.into()),
            peer_address: format!("127.0.0.1:{id}").into(),
            client_address: format!("127.0.0.1:{id}").into(),
            kind: MemberKind::Voter,
            priority: 0,
        };
        let Member { incarnation, peer_address, client_address, .. } = member(id);
        let members = vec![member(1), member(2)];
        let leader = Some(ServerId(1));
        let status = Status {
            incarnation,
            address: peer_address,
            client_address,
            members,
            leader,
            ..Status::default()
        };
        Answer { address: address.into(), status: Ok(status) }
    }

    fn silent(address: &str) -> Answer {
        Answer { address: address.into(), status: Err(failure!(Unreachable, "Connection refused")) }
    }

    #[tokio::test]
    async fn a_server_is_listed_once_by_whatever_name_it_was_reached() {
        let mut copy = reached("copy:1", 1);
        copy.status.as_mut().unwrap().address = "copy:1".into();
        for (answers, expected) in [
            (vec![reached("one:1", 1), reached("127.0.0.1:1", 1), reached("alias:1", 1)], "127.0.0.1:1"),
            (vec![reached("mapped:9", 1), silent("127.0.0.1:1")], "mapped:9"),
            (vec![silent("127.0.0.1:1"), reached("mapped:9", 1)], "mapped:9"),
            (
                vec![silent("127.1:2"), reached("127.0.0.1:1", 1), silent("127.0.0.1:2")],
                "127.0.0.1:2 127.0.0.1:1",
            ),
            (vec![reached("127.0.0.1:1", 1), copy], "127.0.0.1:1 copy:1"),
            (vec![silent("a:1"), silent("b:1")], "a:1 b:1"),
        ] {
            let shown = deduplicate(answers).await.into_iter().map(|server| server.answer.address);
            assert_eq!(Vec::from_iter(shown).join(" "), expected);
        }
    }

    #[test]
    fn only_a_member_of_a_led_cluster_can_be_removed() {
        let mut answers = [reached("127.0.0.1:1", 1), silent("127.0.0.1:2"), silent("127.0.0.1:3")];
        let said =
            |answers: &[Answer], place: usize| remedy(&answers[place], answers, &[]).unwrap_or_default();
        assert_eq!(said(&answers, 0), "");
        assert!(
            said(&answers, 1).contains("start the server") && said(&answers, 1).contains("member remove 2")
        );
        assert!(said(&answers, 2).contains("--cluster"));
        answers[0].status.as_mut().unwrap().leader = None;
        assert!(!said(&answers, 1).contains("member remove"));
        assert!(said(&answers, 2).contains("--cluster"));
        // A restored server is the only member until the others have joined.
        answers[0].status.as_mut().unwrap().members.truncate(1);
        assert_eq!(said(&answers, 2), CHECK);
    }

    #[test]
    fn only_a_member_with_a_fixed_role_has_to_be_removed() {
        let answers = [reached("127.0.0.1:1", 1), silent("127.0.0.1:2")];
        for (is_managed, next, expected) in [
            (true, "", "the leader replaces it automatically"),
            (true, "is removed in 16s", "you don't need to remove server 2, which is removed in 16s"),
            (false, "", "run `atomix member remove 2`"),
        ] {
            let outlook = Outlook { server: ServerId(2), zone: String::new(), is_managed, next: next.into() };
            let said = remedy(&answers[1], &answers, &[outlook]).unwrap();
            assert!(said.ends_with(expected) && said.contains("member remove") != is_managed, "{said}");
        }
    }
}
