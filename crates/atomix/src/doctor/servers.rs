//! Discovers the servers of a cluster and fetches the status of each one.

use std::collections::BTreeMap;

use atomix_client::ClientError;
use tokio::task::JoinSet;

use super::{Doctor, ServerReport};
use crate::{Address, Error, Member, Status};

/// An address that the doctor queried, and the resulting status or error.
type Answer = (Address, Result<Status, ClientError>);

/// Returns one report for each cluster member, followed by reports for the listed servers that aren't
/// members.
pub(super) async fn find(doctor: &Doctor) -> Result<Vec<ServerReport>, Error> {
    let listed = atomix_client::read_addresses(&*doctor.transport, &doctor.options.servers)?;
    let mut answers = ask(doctor, listed).await;
    let is_expected = |status: &&Status| status.cluster.is_some() && status.cluster == doctor.options.cluster;
    let known = newest(answered(&answers).filter(is_expected)).or_else(|| newest(answered(&answers)));
    let Some(known) = known else { return Err(no_status_error(answers)) };
    let cluster = known.cluster;
    let is_ours = |status: &&Status| status.cluster == cluster;
    let mut members = known.members.clone();
    // A listed server may have an outdated member list, so repeat the search to find members that joined more
    // recently.
    for _ in 0..3 {
        let unasked = members.iter().filter(|member| answer_of(member, &answers).is_none());
        let unasked = unasked.map(|member| member.client_address.clone()).collect();
        answers.extend(ask(doctor, unasked).await);
        members = newest(answered(&answers).filter(is_ours)).map_or(members, |status| status.members.clone());
    }
    Ok(deduplicate(members, &answers))
}

/// Returns the status with the newest configuration.
pub(super) fn newest<'a>(statuses: impl Iterator<Item = &'a Status>) -> Option<&'a Status> {
    // Don't rely on the configuration's index alone, because a removed server keeps its last configuration,
    // and a deposed leader may have one that was rolled back. Prefer servers that know a leader, and then
    // higher terms.
    statuses.max_by_key(|status| (status.leader.is_some(), status.term, status.configuration_index))
}

/// Builds one report per server, even if a server responded at several addresses.
fn deduplicate(members: Vec<Member>, answers: &[Answer]) -> Vec<ServerReport> {
    let mut servers = Vec::new();
    for member in members {
        let Some(answer) = answer_of(&member, answers) else { continue };
        let mut server = report(answer);
        if server.status.as_ref().is_ok_and(|status| status.incarnation != member.incarnation) {
            server.status = Err("a server with a different data directory is running at that address".into());
        }
        servers.push(ServerReport { member: Some(member), ..server });
    }
    let has_silent_member = servers.iter().any(|server| server.status.is_err());
    for answer in answers {
        let is_reported = match &answer.1 {
            Ok(status) => {
                servers.iter().flat_map(|server| &server.status).any(|other| is_same(status, other))
            }
            // This address failed, and so did a member's. The two could be aliases of the same server, so
            // don't report this address separately.
            Err(_) if has_silent_member => true,
            Err(_) => servers.iter().any(|server| {
                let advertised = server.member.as_ref().map(|member| &member.client_address);
                server.address == answer.0 || advertised == Some(&answer.0)
            }),
        };
        if !is_reported {
            servers.push(report(answer));
        }
    }
    servers
}

/// Returns `true` if both statuses come from the same server. Comparing incarnations isn't enough, because a
/// server that runs on a copy of a data directory has the same incarnation as the original.
fn is_same(one: &Status, other: &Status) -> bool {
    one.incarnation == other.incarnation && one.address == other.address
}

fn answered(answers: &[Answer]) -> impl Iterator<Item = &Status> {
    answers.iter().filter_map(|(_, status)| status.as_ref().ok())
}

/// Returns the response that best represents `member`, or `None` if the member's own address hasn't been
/// queried yet.
fn answer_of<'a>(member: &Member, answers: &'a [Answer]) -> Option<&'a Answer> {
    let is_own = |answer: &&Answer| answer.1.as_ref().is_ok_and(|own| own.incarnation == member.incarnation);
    let is_at_address = |answer: &&Answer| answer.0 == member.client_address;
    let direct = answers.iter().find(is_at_address)?;
    // Prefer the response from the member's own address, because any other address may belong to a load
    // balancer.
    if is_own(&direct) { Some(direct) } else { answers.iter().find(is_own).or(Some(direct)) }
}

fn report((address, status): &Answer) -> ServerReport {
    let status = match status {
        Ok(status) => Ok(status.clone()),
        // Keep only the reason, because the report already includes the address.
        Err(ClientError::Unreachable { reason, .. }) => Err(reason.clone()),
        Err(error) => Err(error.to_string()),
    };
    ServerReport { address: address.clone(), member: None, status, setup: None, gauges: BTreeMap::new() }
}

/// Requests the status of all servers concurrently, and returns the results in the order of `addresses`.
async fn ask(doctor: &Doctor, addresses: Vec<Address>) -> Vec<Answer> {
    let mut requests = JoinSet::new();
    for (place, address) in addresses.into_iter().enumerate() {
        let Doctor { transport, timeout, .. } = doctor.clone();
        requests.spawn(async move {
            let status = atomix_client::status(transport, &address, timeout).await;
            (place, (address, status))
        });
    }
    BTreeMap::from_iter(requests.join_all().await).into_values().collect()
}

/// Chooses the error to return when no server provided a usable status. A denial is preferred, because it is
/// more informative than a connection failure.
fn no_status_error(answers: Vec<Answer>) -> Error {
    let tried = answers.iter().map(|(address, _)| address.clone()).collect();
    let errors = answers.into_iter().filter_map(|(_, status)| status.err());
    match errors.min_by_key(|error| !matches!(error, ClientError::Denied(_))) {
        Some(ClientError::Unreachable { reason, .. }) => ClientError::Unreachable { tried, reason }.into(),
        Some(error) => error.into(),
        None => ClientError::Settings("no server address was given".into()).into(),
    }
}
