//! `atomix member plan`, which shows how many failures the cluster would tolerate before, during and after a
//! change.

use atomix::MemberKind;
use atomix::admin::{Plan, Tolerance};
use serde_json::{Value, json};

use super::add::{fits, new_member, newcomer, predecessors};
use super::naming::ids_of;
use super::operator::Operator;
use super::table;
use crate::args::MemberPlan;
use crate::exit::{Result, bail, print_report};
use crate::operations::status::member_as_json;
use crate::output::table::Table;

pub(super) async fn run(mut operator: Operator, args: &MemberPlan) -> Result {
    if args.add.is_empty() && args.remove.is_empty() && args.promote.is_empty() && args.demote.is_empty() {
        bail!(Usage, "there is no change to plan: use --add, --remove, --promote or --demote");
    }
    let view = operator.view().await?;
    let mut change = args.options.change(&view.configuration);
    let kind = if args.reserve { MemberKind::Reserve } else { MemberKind::Learner };
    for address in &args.add {
        let new = newcomer(address, &operator).await?;
        fits(address, &new, &view)?;
        operator.check_version(address, &view).await?;
        change.add.push(new_member(&new, kind, 0));
        change.remove.extend(predecessors(&view.configuration.members, &new));
    }
    let removed = ids_of(&args.remove, &view.configuration).await?;
    change.remove.retain(|predecessor| !removed.contains(predecessor));
    change.remove.extend(removed);
    for (names, kind) in [(&args.promote, MemberKind::Voter), (&args.demote, args.to)] {
        change.set_kind.extend(ids_of(names, &view.configuration).await?.into_iter().map(|id| (id, kind)));
    }
    let plan = operator.plan(change).await?;
    print_report(args.options.json, as_json(&plan), as_text(&plan));
    Ok(())
}

fn as_json(plan: &Plan) -> Value {
    json!({
        "before": plan.before,
        "during": plan.during,
        "after": plan.after,
        "refused": plan.refused.as_ref().map(ToString::to_string),
        "members": plan.configuration.members.iter().map(member_as_json).collect::<Vec<_>>(),
    })
}

fn as_text(plan: &Plan) -> String {
    let mut stages = Table::new(["", "voters", "needed", "may fail", "answer now"]);
    for (name, stage) in [("before", Some(plan.before)), ("during", plan.during), ("after", Some(plan.after))]
    {
        let Some(Tolerance { voters, quorum, failures, answering }) = stage else { continue };
        stages.mixed_row(&[&name, &voters, &quorum, &failures, &answering]);
    }
    let outcome = plan.refused.as_ref().map_or("made".into(), |refused| format!("refused: {refused}"));
    format!("{stages}\nafterwards:\n{}\nthis change would be {outcome}", table(&plan.configuration.members))
}

#[cfg(test)]
mod tests {
    use super::*;
    use atomix::admin::{ChangeRefused, Configuration};

    fn plan() -> Plan {
        let tolerance =
            |voters, failures| Tolerance { voters, quorum: voters - failures, failures, answering: voters };
        Plan {
            configuration: Configuration::default(),
            before: tolerance(3, 1),
            during: None,
            after: tolerance(4, 1),
            refused: Some(ChangeRefused::NotEstablished),
        }
    }

    #[test]
    fn text_has_a_row_for_each_stage_and_the_refusal() {
        let text = as_text(&plan());
        for part in
            ["before", "after", "may fail", "would be refused: the new leader hasn't committed an entry"]
        {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
        assert!(!text.contains("during"), "{text}");
        let text = as_text(&Plan { during: Some(plan().before), refused: None, ..plan() });
        assert!(text.contains("during") && text.contains("would be made"), "{text}");
    }

    #[test]
    fn json_has_the_same() {
        let value = as_json(&plan());
        assert_eq!(value["before"], json!({ "voters": 3, "quorum": 2, "failures": 1, "answering": 3 }));
        assert_eq!(value["during"], Value::Null);
        assert!(value["refused"].as_str().is_some_and(|words| words.contains("an entry in its term")));
    }
}
