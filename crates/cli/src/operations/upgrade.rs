//! `atomix upgrade`, which shows, holds or finishes a rolling upgrade.

use std::time::Duration;

use atomix::Error;
use atomix::upgrade::{Hold, HoldStatus, UpgradeAction, UpgradeStatus, describe, request_over};
use serde_json::{Value, json};

use crate::args::{ClusterQuery, Upgrade};
use crate::exit::{Failure, Result, bail, denial, failure, say};
use crate::output::clients::json_line;
use crate::output::durations::rough;
use crate::output::table::{Table, or_dash};
use crate::resources::tasks::forms::milliseconds;

pub(crate) async fn run(args: Upgrade) -> Result {
    let (action, ClusterQuery { cluster, json }) = match args {
        Upgrade::Hold { look, time } => {
            (UpgradeAction::Hold(time.map_or(Hold::UntilFinished, Hold::For)), look)
        }
        Upgrade::Status(look) => (UpgradeAction::Status, look),
        Upgrade::Finish(look) => (UpgradeAction::Finish, look),
    };
    let transport = cluster.identity.transport()?;
    let asked = request_over(transport, &cluster.cluster, action, cluster.timeout);
    let mut status = asked.await.map_err(explain)?;
    if action == UpgradeAction::Finish && status.switched_on.is_empty() && !status.waiting_for.is_empty() {
        bail!(
            "not done: the upgrade is waiting for {}; start each of these servers with the new version. \
             Don't remove a server unless it is permanently gone",
            list(&status.waiting_for)
        );
    }
    // Once the upgrade is finished, it isn't waiting for anyone, even if a member is down.
    if state(&status) == "finished" {
        status.waiting_for.clear();
    }
    if json {
        say!("{}", json_line(&as_json(&status)));
    } else {
        say!("{}", as_text(&status));
    }
    Ok(())
}

fn explain(error: Error) -> Failure {
    match error {
        error if error.is_unknown() => {
            failure!(OutcomeUnknown, "{error}; before you roll back, see `atomix upgrade status`")
        }
        error => denial::of_manager(error),
    }
}

fn list(items: &[impl ToString]) -> String {
    or_dash((!items.is_empty()).then(|| Vec::from_iter(items.iter().map(ToString::to_string)).join(", ")))
}

/// Returns the duration of a hold, or `None` if it lasts until an operator finishes the upgrade.
fn time_of(hold: Hold) -> Option<Duration> {
    if let Hold::For(time) = hold { Some(time) } else { None }
}

fn state(status: &UpgradeStatus) -> &'static str {
    match status {
        UpgradeStatus { hold: Some(_), pending, .. } if pending.is_empty() => "next-is-held",
        UpgradeStatus { hold: Some(_), .. } => "held",
        UpgradeStatus { pending, .. } if pending.is_empty() => "finished",
        _ => "in-progress",
    }
}

fn as_text(status: &UpgradeStatus) -> String {
    let mut facts = Table::new(["upgrade", state(status)]);
    if let Some(HoldStatus { age, left, is_from_setting, .. }) = &status.hold {
        let cause = if *is_from_setting { "by the `hold-upgrades` setting" } else { "by an operator" };
        facts.row(["held", &format!("for {}, {cause}", rough(*age))]);
        facts.row([
            "ends",
            &left.map_or("at `atomix upgrade finish`".into(), |left| format!("in {}", rough(left))),
        ]);
    }
    let setting = status.setting.map(|hold| time_of(hold).map_or("manual".into(), rough));
    facts.row(["hold-upgrades", &setting.unwrap_or_else(|| "not set".into())]);
    if !status.switched_on.is_empty() {
        facts.row(["switched on", &list(&status.switched_on)]);
    }
    facts.row(["changes not enabled yet", &list(&status.pending)]);
    facts.row(["waiting for", &list(&status.waiting_for)]);
    let mut changes = Table::new(["change", "what it does"]);
    let names = Vec::from_iter(status.switched_on.iter().chain(&status.pending));
    for name in &names {
        changes.row([name.as_str(), &describe(name)]);
    }
    let text = if names.is_empty() { facts.to_string() } else { format!("{facts}\n{changes}") };
    text.trim_end().into()
}

fn as_json(status: &UpgradeStatus) -> Value {
    let hold = status.hold.as_ref().map(|hold| {
        json!({
            "age_ms": milliseconds(hold.age),
            "left_ms": hold.left.map(milliseconds),
            "from_setting": hold.is_from_setting,
        })
    });
    json!({
        "state": state(status),
        "hold": hold,
        "setting": status.setting.map(|hold| json!({"ms": time_of(hold).map(milliseconds)})),
        "pending": status.pending,
        "waiting_for": status.waiting_for,
        "switched_on": status.switched_on,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_is_explained() {
        let mut status = UpgradeStatus::default();
        assert!(!as_text(&status).contains("what it does"));
        status.pending =
            ["(0.2.0 skips)", "(9.0.0 later)", "std/queue", "seats (revision)"].map(Into::into).into();
        let text = as_text(&status);
        for words in [
            "tokens skip ahead, so that they don't repeat those of another cluster.\n",
            "newer version",
            "new operations",
            "code revision",
        ] {
            assert!(text.contains(words), "{words} in {text}");
        }
    }
}
