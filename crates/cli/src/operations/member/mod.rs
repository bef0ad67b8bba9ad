//! `atomix member`, which lists and changes the cluster's members and transfers leadership.

mod add;
#[cfg(test)]
mod deadlines;
mod list;
mod naming;
mod operator;
mod plan;
mod view;

use atomix::admin::{Change, Configuration};
use atomix::{Index, MemberKind};
use serde_json::json;

use self::naming::{id_of, ids_of};
use self::operator::{Operator, refusal};
use crate::args::{ChangeOptions, Member};
use crate::exit::{Result, ensure, print_report};
use crate::operations::status::{kind_in_words, member_as_json};
use crate::output::table::Table;
use crate::signals;

pub(crate) async fn run(args: Member) -> Result {
    tokio::select! {
        result = execute(&args, Operator::new(args.cluster())?) => result,
        failure = signals::parent_ended(args.cluster().exit_with_stdin) => Err(failure),
    }
}

async fn execute(args: &Member, mut operator: Operator) -> Result {
    match args {
        Member::List(look) => {
            let view = operator.look().await?;
            let outlooks = operator.outlooks(&view).await;
            print_report(look.json, list::as_json(&view, &outlooks), list::as_text(&view, &outlooks));
        }
        Member::Plan(args) => plan::run(operator, args).await?,
        Member::Add(args) => print_members(&add::run(operator, args).await?, args.options.json),
        Member::Remove { servers, options } => {
            let configuration = operator.view().await?.configuration;
            let change =
                Change { remove: ids_of(servers, &configuration).await?, ..options.change(&configuration) };
            print_members(&operator.make(&change).await?.map_err(refusal)?, options.json);
        }
        Member::Promote { server, to, options } | Member::Demote { server, to, options } => {
            let configuration = operator.view().await?.configuration;
            let id = id_of(server, &configuration).await?;
            let member = configuration.member(id).filter(|member| member.kind != MemberKind::Leaving);
            let is_promotion = matches!(args, Member::Promote { .. });
            member.map_or(Ok(()), |member| check_direction(member, *to, is_promotion))?;
            let change = Change { set_kind: vec![(id, *to)], ..options.change(&configuration) };
            print_members(&operator.make(&change).await?.map_err(refusal)?, options.json);
        }
        Member::Transfer { server, look } => {
            let leader = operator.transfer(server.as_deref()).await?;
            print_report(look.json, json!({ "leader": leader }), format!("server {leader} leads"));
        }
    }
    Ok(())
}

impl ChangeOptions {
    /// Returns an empty change that only applies if the cluster's configuration index still has the expected
    /// value. That value comes from `--expected`, or else from `configuration`.
    fn change(&self, configuration: &Configuration) -> Change {
        Change { expected: self.expected.map_or(configuration.index, Index), ..Change::default() }
    }
}

/// Checks that a promotion raises the member's role, or that a demotion lowers it.
fn check_direction(member: &atomix::Member, to: MemberKind, is_promotion: bool) -> Result {
    let id = member.id;
    let present = kind_in_words(member.kind);
    let wanted = kind_in_words(to);
    ensure(member.kind != to, format!("server {id} is already a {present}; nothing was changed"))?;
    let is_greater = rights(to) > rights(member.kind);
    let command = if is_greater { "promote" } else { "demote" };
    let advice = format!("use `atomix member {command} {id} --to {wanted}`");
    ensure(is_greater == is_promotion, format!("server {id} is a {present}: {advice}; nothing was changed"))
}

/// Ranks a role, from reserve member (lowest) to voter (highest).
fn rights(kind: MemberKind) -> Option<usize> {
    [MemberKind::Reserve, MemberKind::Learner, MemberKind::Voter].iter().position(|ranked| *ranked == kind)
}

fn named(kind: MemberKind) -> String {
    let member = if kind == MemberKind::Reserve { " member" } else { "" };
    format!("a {}{member}", kind_in_words(kind))
}

/// Prints the members after a change.
fn print_members(Configuration { index, members, .. }: &Configuration, is_json: bool) {
    let json =
        json!({ "configuration": index, "members": Vec::from_iter(members.iter().map(member_as_json)) });
    print_report(is_json, json, format!("configuration {index}\n\n{}", table(members)));
}

fn table(members: &[atomix::Member]) -> Table {
    let mut table = Table::new(["server", "kind", "priority", "address"]);
    for member in members {
        table.mixed_row(&[&member.id, &kind_in_words(member.kind), &member.priority, &member.client_address]);
    }
    table
}
