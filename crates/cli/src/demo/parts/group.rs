//! Part (h): three members of a group run tasks for each other, and one of them is killed.

use std::collections::BTreeMap;

use rustix::process::Signal;

use crate::demo::member::Event;
use crate::demo::process::Process;
use crate::demo::stage::Stage;
use crate::exit::Result;

/// How many responses each member must receive from every other member before the demo continues.
const ANSWERS: u64 = 20;
/// The names of the members.
const IDS: [&str; 3] = ["ada", "bob", "eve"];

/// Waits until each member has reported `ANSWERS` more responses from every other member.
async fn all_answered(members: &mut BTreeMap<&str, Process<Event>>) -> Result {
    let ids: Vec<&str> = members.keys().copied().collect();
    for (id, member) in members {
        for other in ids.iter().filter(|other| *other != id) {
            member.reports(ANSWERS, |event| matches!(event, Event::Answered(by, _) if by == *other)).await?;
        }
    }
    Ok(())
}

pub(super) async fn run(stage: &mut Stage) -> Result {
    stage.part(
        "a group whose member is killed",
        "(h) three members of a group run tasks for each other, and one is killed",
    );
    let start = |id| Ok((id, Process::start(stage, "a member", &["demo-member", "--id", id])?));
    let mut members = IDS.into_iter().map(start).collect::<Result<_>>()?;
    all_answered(&mut members).await?;
    stage.step("each member ran tasks for the other two");
    let killed = IDS[1];
    members.remove(killed).expect("a member").signal(Signal::KILL)?;
    for member in members.values_mut() {
        member.reports(1, |event| event == Event::Left(killed.into())).await?;
    }
    stage.step("killed one member, and the others noticed that it left");
    all_answered(&mut members).await?;
    stage.step("the remaining members continue to run tasks for each other");
    let mut events = BTreeMap::new();
    for (id, member) in members {
        events.insert(id, member.finish().await?);
    }
    let (answered, wrong) = count(&events);
    let measured = format!("{answered} completed, {wrong} didn't run exactly once");
    let held = answered > 2 * ANSWERS && wrong == 0;
    stage.check("every completed task ran once, and none ran twice", &measured, held);
    Ok(())
}

/// Returns the number of tasks that these members ran and responded to, and the number of violations. It is a
/// violation if a task ran more than once, or if its caller received a response although the task never ran.
fn count(events: &BTreeMap<&str, Vec<Event>>) -> (u64, u64) {
    // A task is identified by its caller, the member that runs it, and its number.
    let mut runs = BTreeMap::<(&str, &str, u64), u64>::new();
    let mut answered = Vec::new();
    for (member, event) in events.iter().flat_map(|(id, events)| events.iter().map(|event| (*id, event))) {
        match event {
            Event::Ran(caller, number) => *runs.entry((caller, member, *number)).or_default() += 1,
            Event::Answered(by, number) => answered.push((member, by.as_str(), *number)),
            _ => {}
        }
    }
    answered.retain(|(_, by, _)| events.contains_key(by));
    let twice = runs.values().filter(|runs| **runs > 1).count();
    let never = answered.iter().filter(|task| !runs.contains_key(task)).count();
    (answered.len() as u64, (twice + never) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_that_ran_twice_or_not_at_all_is_noticed() {
        let ran = |number| Event::Ran("ada".into(), number);
        let answered = |number| Event::Answered("bob".into(), number);
        let right =
            BTreeMap::from([("ada", vec![answered(1), answered(2)]), ("bob", vec![ran(1), ran(2), ran(3)])]);
        assert_eq!(count(&right), (2, 0));
        let wrong = BTreeMap::from([("ada", vec![answered(1), answered(2)]), ("bob", vec![ran(1), ran(1)])]);
        assert_eq!(count(&wrong), (2, 2));
    }
}
