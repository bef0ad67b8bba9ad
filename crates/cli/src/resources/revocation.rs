//! `atomix revoke` and `atomix session end`.

use std::time::Duration;

use atomix::overview::ClientInfo;
use atomix::{Atomix, EndingSession, Handover, ResourceError, Revocation, Revoked, RevokedHolder, SessionId};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::args::{At, Cluster, EndSession, Revoke};
use crate::client::session;
use crate::exit::{Result, bail, say};
use crate::output::clients::{client_json, json_line};
use crate::output::durations::rough;
use crate::output::stderr;
use crate::output::text::name;
use crate::resources::holders::describe_holders;
use crate::resources::tasks::forms::milliseconds;

/// How long to wait before explaining the delay. Most holders release the resource sooner than this.
const EXPLAIN_AFTER: Duration = Duration::from_secs(2);

/// Runs `atomix revoke`.
pub(crate) async fn revoke(args: &Revoke) -> Result {
    session::with(&args.at.cluster, async |atomix| revoke_with(atomix, args).await).await
}

pub(super) async fn revoke_with(atomix: &Atomix, args: &Revoke) -> Result {
    let At { path, cluster } = &args.at;
    let shown = name(path);
    let holders = async || describe_holders(atomix, path).await.map(|words| format!(": {words}"));
    let handover = match atomix.revoke(path, revocation_of(args)).await? {
        Revoked::Begun(handover) => handover,
        Revoked::OtherHolder => {
            let holders = holders().await.unwrap_or_default();
            bail!(
                "nothing was changed: {shown} has a different holder than the one you \
                     specified{holders}"
            )
        }
        Revoked::SeveralHolders => {
            let holders = holders().await.unwrap_or_default();
            bail!("several sessions hold {shown}, so choose one with --session, or use --all{holders}")
        }
        _ => bail!("no client holds {shown}; nothing was changed"),
    };
    print_handover(path, &handover, args.json);
    if args.no_wait {
        return Ok(());
    }
    let longest = |holder: &RevokedHolder| holder.grace.saturating_add(holder.session_timeout);
    let longest = handover.holders().iter().map(longest).max().unwrap_or_default();
    wait(handover.completed(), &format!("{shown} was revoked, but is still held"), longest, cluster).await
}

/// Runs `atomix session end`.
pub(crate) async fn end_session(args: &EndSession) -> Result {
    session::with(&args.cluster, async |atomix| end_session_with(atomix, args).await).await
}

pub(super) async fn end_session_with(atomix: &Atomix, args: &EndSession) -> Result {
    let EndSession { session, no_wait, json, cluster } = args;
    let Some(ending) = atomix.end_session(SessionId(*session)).await? else {
        bail!("session {session} is not open; run `atomix session list` to see the open sessions")
    };
    print_ending(&ending, *json);
    if *no_wait {
        return Ok(());
    }
    let state = format!("session {session} is ending, but hasn't yet released what it holds");
    wait(ending.completed(), &state, ending.timeout(), cluster).await
}

fn revocation_of(args: &Revoke) -> Revocation {
    let mut revocation = Revocation::new();
    if let Some(session) = args.session {
        revocation = revocation.session(SessionId(session));
    }
    if let Some(token) = args.token {
        revocation = revocation.token(token);
    }
    if let Some(grace) = args.grace {
        revocation = revocation.grace(grace);
    }
    if args.all { revocation.all() } else { revocation }
}

fn print_handover(path: &str, handover: &Handover, is_json: bool) {
    if is_json {
        let row = |holder: &RevokedHolder| {
            json!({
                "session": holder.session,
                "client": holder.client.as_ref().map(client_json),
                "token": atomix_http::json::TaskNumber(holder.token.0),
                "grace_ms": milliseconds(holder.grace),
                "session_timeout_ms": milliseconds(holder.session_timeout),
            })
        };
        let holders: Value = handover.holders().iter().map(row).collect();
        let json =
            json!({ "path": path, "holders": holders, "operator": operator_json(handover.operator()) });
        return say!("{}", json_line(&json));
    }
    for RevokedHolder { session, client, token, .. } in handover.holders() {
        let client = client.as_ref().map(|client| format!(" of {client}")).unwrap_or_default();
        say!("revoked {} with token {token} from session {session}{client}", name(path));
    }
    print_operator(handover.operator());
}

fn print_ending(ending: &EndingSession, is_json: bool) {
    let client = ending.client();
    if is_json {
        let json = json!({
            "session": client.session,
            "client": client_json(client),
            "session_timeout_ms": milliseconds(ending.timeout()),
            "operator": operator_json(ending.operator()),
        });
        return say!("{}", json_line(&json));
    }
    say!("ending session {} of {client}", client.session);
    print_operator(ending.operator());
}

fn print_operator(operator: &ClientInfo) {
    say!("logged as done by session {} of {operator}", operator.session);
}

fn operator_json(operator: &ClientInfo) -> Value {
    json!({ "session": operator.session, "client": client_json(operator) })
}

/// Waits until the cluster finishes revoking a grant or ending a session.
///
/// `longest` is the most that it can take if the leader doesn't change. `state` describes the situation in
/// the meantime, for use in messages.
async fn wait(
    completed: impl Future<Output = Result<(), ResourceError>>,
    state: &str,
    longest: Duration,
    cluster: &Cluster,
) -> Result {
    let explain = async {
        tokio::time::sleep(EXPLAIN_AFTER).await;
        let longest = rough(longest);
        stderr::tell(format_args!(
            "{state}: the cluster is waiting until the client can no longer consider itself the holder, \
             which can take about {longest}"
        ));
        std::future::pending().await
    };
    let completed = tokio::select! {
        completed = timeout(longest.saturating_add(cluster.timeout), completed) => completed,
        never = explain => never,
    };
    let rest = "the cluster will finish this automatically";
    match completed {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => bail!(OutcomeUnknown, "{state}, and the cluster stopped responding; {rest}"),
        Err(_) => {
            bail!(
                OutcomeUnknown,
                "{state}; this is taking longer than expected, probably because a leader change restarted \
                 the session timeout; {rest}"
            )
        }
    }
}
