//! Finds the member that a command line names by its id or by its address.

use atomix::admin::Configuration;
use atomix::{Member, MemberKind, ServerId};

use crate::exit::{Result, bail};
use crate::operations::answers::Resolved;

/// Returns the id for a name. The leader checks an id, so only an address can fail here.
///
/// An address is compared with those of the members, and never asked. So the member may be dead, and a load
/// balancer can't choose it.
pub(super) async fn id_of(name: &str, configuration: &Configuration) -> Result<ServerId> {
    if let Ok(id) = name.parse() {
        return Ok(ServerId(id));
    }
    if let Some(member) = configuration.member_at(name) {
        return Ok(member.id);
    }
    let addresses = |member: &Member| [&member.client_address, &member.peer_address].map(ToString::to_string);
    let all = configuration.members.iter().flat_map(addresses).chain([name.to_owned()]);
    let resolved = Resolved::of(all.collect()).await;
    let staying = configuration.members.iter().filter(|member| member.kind != MemberKind::Leaving);
    let is_meant = |member: &&Member| addresses(member).iter().any(|own| resolved.overlap(name, own));
    match &Vec::from_iter(staying.clone().filter(is_meant))[..] {
        [member] => Ok(member.id),
        [] => bail!("no member has the address {name}: name one of {}; nothing was changed", listed(staying)),
        several => {
            bail!(
                "{name} stands for several members: name one of {}; nothing was changed",
                listed(several.iter().copied())
            )
        }
    }
}

/// Returns the ids for several names, each once.
pub(super) async fn ids_of(names: &[String], configuration: &Configuration) -> Result<Vec<ServerId>> {
    let mut ids = Vec::new();
    for name in names {
        let id = id_of(name, configuration).await?;
        if !ids.contains(&id) {
            ids.push(id);
        }
    }
    Ok(ids)
}

fn listed<'a>(members: impl Iterator<Item = &'a Member>) -> String {
    Vec::from_iter(members.map(|member| format!("{} ({})", member.id, member.client_address))).join(", ")
}
