//! Resolves command-line arguments that identify a member by its ID or its address.

use atomix::admin::{Configuration, members_at};
use atomix::{Member, MemberKind, ServerId};

use crate::exit::{Result, bail};

/// Resolves `name` to a member ID. A number is accepted without checks, because the leader validates it.
///
/// An address is compared with the members' addresses and is never contacted. This works even if the member
/// is down, and a load balancer at that address can't affect which member is chosen.
pub(super) async fn id_of(name: &str, configuration: &Configuration) -> Result<ServerId> {
    if let Ok(id) = name.parse() {
        return Ok(ServerId(id));
    }
    let staying = configuration.members.iter().filter(|member| member.kind != MemberKind::Leaving);
    match &members_at(&configuration.members, name).await[..] {
        [member] => Ok(member.id),
        [] => bail!("no member has the address {name}: use one of {}; nothing was changed", listed(staying)),
        several => {
            bail!(
                "{name} matches several members: use one of {}; nothing was changed",
                listed(several.iter().copied())
            )
        }
    }
}

/// Resolves several names to member IDs, removing duplicates.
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
