//! Constructs cluster members, and parses and prints membership changes for scenario scripts.

use atomix_protocol::change::{Change, NewMember};
use atomix_protocol::{Address, Configuration, Incarnation, Index, Member, MemberKind, ServerId};
use atomix_raft::Raft;

/// A member whose incarnation and addresses are its id.
pub(crate) fn member(id: u64, kind: MemberKind) -> Member {
    Member {
        id: ServerId(id),
        incarnation: Incarnation(u128::from(id)),
        peer_address: Address::new(id.to_string()),
        client_address: Address::new(id.to_string()),
        kind,
        priority: 0,
    }
}

/// A new member. `id` must be the next id of the configuration.
pub(crate) fn new_member(id: u64, kind: MemberKind) -> NewMember {
    let Member { incarnation, peer_address, client_address, priority, .. } = member(id, kind);
    NewMember { incarnation, peer_address, client_address, kind, priority }
}

/// Parses a change such as `add learner, make 4 voter, remove 1, prefer 2 by 9`. It refers to the
/// configuration that `raft` uses, or with `at INDEX` to another one. `add learner like 3` gives the new
/// server the address of server 3.
pub(crate) fn parse(raft: &Raft, text: &str) -> Result<Change, String> {
    let current = raft.configuration();
    let mut change = Change { expected: current.index, ..Change::default() };
    let mut next = current.next_server_id;
    for clause in text.split(',') {
        let words: Vec<&str> = clause.split_whitespace().collect();
        match words[..] {
            ["at", index] => change.expected = Index(number(index)?),
            ["add", kind_of, ref rest @ ..] => {
                let mut new = new_member(next, kind(kind_of)?);
                if let ["like", other] = rest {
                    new.peer_address = Address::new((*other).to_owned());
                }
                change.add.push(new);
                next += 1;
            }
            ["make", id, kind_of] => change.set_kind.push((ServerId(number(id)?), kind(kind_of)?)),
            ["prefer", id, "by", priority] => {
                let priority = u8::try_from(number(priority)?).map_err(|_| "a priority is below 256")?;
                change.set_priority.push((ServerId(number(id)?), priority));
            }
            ["remove", id] => change.remove.push(ServerId(number(id)?)),
            _ => return Err(format!("{clause} is no part of a change")),
        }
    }
    Ok(change)
}

fn kind(word: &str) -> Result<MemberKind, String> {
    match word {
        "voter" => Ok(MemberKind::Voter),
        "learner" => Ok(MemberKind::Learner),
        "reserve" => Ok(MemberKind::Reserve),
        _ => Err(format!("there is no kind {word}")),
    }
}

pub(super) fn number(word: &str) -> Result<u64, String> {
    word.parse().map_err(|_| format!("{word} is not a number"))
}

/// Writes a configuration as `7: voters 1 2, learners 4, leaving 3, from 1 2 3`.
pub(crate) fn describe(configuration: &Configuration) -> String {
    let list = |ids: Vec<ServerId>| ids.iter().map(ServerId::to_string).collect::<Vec<_>>().join(" ");
    let mut parts = Vec::new();
    for (name, kind) in [
        ("voters", MemberKind::Voter),
        ("learners", MemberKind::Learner),
        ("reserves", MemberKind::Reserve),
        ("leaving", MemberKind::Leaving),
    ] {
        let members = configuration.members.iter().filter(|member| member.kind == kind);
        let ids: Vec<ServerId> = members.map(|member| member.id).collect();
        if !ids.is_empty() {
            parts.push(format!("{name} {}", list(ids)));
        }
    }
    if let Some(outgoing) = &configuration.outgoing_voters {
        parts.push(format!("from {}", list(outgoing.clone())));
    }
    format!("{}: {}", configuration.index, parts.join(", "))
}
