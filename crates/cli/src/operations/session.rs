//! `atomix session`, which lists, shows and ends client sessions.

use atomix::SessionId;
use atomix::overview::{SessionDetails, SessionSummary, quoted};
use serde_json::{Value, json};

use crate::args::{ClusterQuery, Session, SessionOrder};
use crate::client::session;
use crate::exit::{Result, failure, note, say};
use crate::output::clients::{
    CLIENT_HEADS, activity, client_cells, client_name, elapsed, json_line, participant_json,
};
use crate::output::durations::{exact, rough};
use crate::output::table::{Table, or_dash};
use crate::resources::holders::cut_to;
use crate::resources::revocation::end_session;

pub(crate) async fn run(args: Session) -> Result {
    match args {
        Session::List { look, sort, limit } => list(&look, sort, limit).await,
        Session::Show { session, look } => show(SessionId(session), &look).await,
        Session::End(args) => end_session(&args).await,
    }
}

async fn list(
    ClusterQuery { cluster, json }: &ClusterQuery,
    order: SessionOrder,
    limit: Option<usize>,
) -> Result {
    let mut sessions = session::with(cluster, async |atomix| {
        let own = atomix.session().await?.id();
        let (mut sessions, are_all) = tokio::try_join!(atomix.sessions(), atomix.sees_all_sessions())?;
        if !are_all {
            note(
                "showing only the sessions that have this client's name: to see the others, you need the \
                 `manage` permission at /",
            );
        }
        sessions.retain(|summary| summary.client.session != own);
        Ok(sessions)
    })
    .await?;
    match order {
        SessionOrder::Id => {}
        SessionOrder::Rate => {
            sessions.sort_by(|a, b| b.requests_per_second.total_cmp(&a.requests_per_second))
        }
        SessionOrder::Client => {
            sessions.sort_by_cached_key(|it| (it.client.name.clone(), it.client.address.clone()));
        }
    }
    let sessions = cut_to(&sessions, limit);
    if *json {
        say!("{}", json_line(&Vec::from_iter(sessions.iter().map(as_json))));
        return Ok(());
    }
    let mut table = Table::new(["session", "age", "requests/s", "heard"].into_iter().chain(CLIENT_HEADS));
    for summary in sessions {
        let cells = [summary.client.session.to_string(), elapsed(summary.age), rate(summary), heard(summary)];
        table.row(cells.into_iter().chain(client_cells(&summary.client)));
    }
    say!("{}", table.to_string().trim_end());
    Ok(())
}

async fn show(id: SessionId, ClusterQuery { cluster, json }: &ClusterQuery) -> Result {
    let found = session::with(cluster, async |atomix| Ok(atomix.session_details(id).await?));
    let causes = "either the session has ended, or it belongs to another client and you don't have the `manage` \
         permission at /";
    let details = found.await?.ok_or_else(|| failure!("can't show session {id}: {causes}"))?;
    if *json {
        let mut json = as_json(&details.summary);
        json["participants"] = details.participants.iter().map(participant_json).collect();
        say!("{}", json_line(&json));
    } else {
        say!("{}", as_text(&details));
    }
    Ok(())
}

fn rate(summary: &SessionSummary) -> String {
    format!("{:.1}", summary.requests_per_second)
}

fn heard(summary: &SessionSummary) -> String {
    let heard = summary.silence.map_or("not connected".into(), |silence| format!("{} ago", rough(silence)));
    if summary.is_ending { heard + " (ending)" } else { heard }
}

pub(crate) fn as_json(summary: &SessionSummary) -> Value {
    json!(atomix_http::json::SessionFacts::from(summary.clone()))
}

fn as_text(SessionDetails { summary, participants, .. }: &SessionDetails) -> String {
    let client = &summary.client;
    let mut facts = Table::new(["session".into(), client.session.to_string()]);
    facts.row(["client", &client_name(client)]);
    facts.row(["address", &or_dash(client.address.as_ref())]);
    facts.row(["age", &elapsed(summary.age)]);
    facts.row(["timeout", &exact(summary.timeout)]);
    facts.row(["heard", &heard(summary)]);
    facts.row(["requests/s", &rate(summary)]);
    facts.row(["commands", &summary.commands.to_string()]);
    if let Some(reported) = &client.reported {
        let text = |text: &str| or_dash((!text.is_empty()).then(|| quoted(text)));
        facts.row(["reported program", &text(&reported.program)]);
        facts.row(["reported host", &text(&reported.host)]);
        facts.row(["reported pid", &or_dash(reported.pid)]);
        facts.row(["reported version", &text(&reported.version)]);
        facts.row(["reported label", &text(&reported.label)]);
    } else {
        facts.row(["reported", "nothing (the client hasn't connected to this leader yet)"]);
    }
    if participants.is_empty() {
        return format!("{facts}\nThe session isn't holding, waiting for, or watching anything.");
    }
    let mut table = Table::new(["path", "kind", "state", "for"]);
    for participant in participants {
        table.row([
            &participant.path,
            &participant.kind,
            &activity(participant),
            &elapsed(participant.duration),
        ]);
    }
    format!("{facts}\n{}", table.to_string().trim_end())
}
