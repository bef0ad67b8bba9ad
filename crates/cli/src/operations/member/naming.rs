//! Finds the member that a command line names by its id or by its address.

use atomix::admin::{Configuration, members_at};
use atomix::{Member, MemberKind, ServerId};

use crate::exit::{Result, bail};

/// Returns the id for a name. The leader checks an id, so only an address can fail here.
///
/// An address is compared with those of the members, and never asked. So the member may be dead, and a load
/// balancer can't choose it.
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
