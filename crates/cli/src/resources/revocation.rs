//! `atomix revoke` and `atomix session end`.

use std::time::Duration;

use atomix::{ResourceError, Revocation, Revoked, RevokedHolder, SessionId};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::args::{At, Cluster, EndSession, Revoke};
use crate::client::session;
use crate::exit::{Result, bail, say};
use crate::output::stderr;
use crate::output::text::name;

/// Time after which the command says why it waits. Most holders let go sooner.
const EXPLAIN_AFTER: Duration = Duration::from_secs(2);

/// Runs `atomix revoke`.
pub(crate) async fn revoke(args: &Revoke) -> Result {
    let At { path, cluster } = &args.at;
    session::with(cluster, async |atomix| {
        let handover = match atomix.revoke(path, revocation_of(args)).await? {
            Revoked::Begun(handover) => handover,
            Revoked::OtherHolder => {
                bail!("the named holder has no grant of {path}, but another one has; nothing was changed")
            }
            Revoked::SeveralHolders => {
                bail!("several sessions hold {path}: name one with --session, or use --all")
            }
            _ => bail!("no client holds {path}; nothing was changed"),
        };
        print_holders(path, handover.holders(), args.json);
        if args.no_wait {
            return Ok(());
        }
        let longest = |holder: &RevokedHolder| holder.grace.saturating_add(holder.session_timeout);
        let longest = handover.holders().iter().map(longest).max().unwrap_or_default();
        wait(handover.completed(), &format!("{path} is revoked, but still held"), longest, cluster).await
    })
    .await
}

/// Runs `atomix session end`.
pub(crate) async fn end_session(EndSession { session, no_wait, cluster }: &EndSession) -> Result {
    session::with(cluster, async |atomix| {
        let Some(ending) = atomix.end_session(SessionId(*session)).await? else {
            bail!("session {session} is not open; `atomix session list` prints those that are")
        };
        if *no_wait {
            return Ok(());
        }
        let state = format!("session {session} is ending, but keeps what it holds");
        wait(ending.completed(), &state, ending.timeout(), cluster).await
    })
    .await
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

fn print_holders(path: &str, holders: &[RevokedHolder], is_json: bool) {
    if is_json {
        let row = |holder: &RevokedHolder| {
            json!({
                "session": holder.session,
                "token": holder.token,
                "grace_ms": holder.grace.as_millis(),
                "session_timeout_ms": holder.session_timeout.as_millis(),
            })
        };
        return say!("{}", holders.iter().map(row).collect::<Value>());
    }
    for RevokedHolder { session, token, .. } in holders {
        say!("revoked {} from session {session} with token {token}", name(path));
    }
}

/// Waits for the completion of a command that has taken effect. It takes `longest` under one leader. `state`
/// describes the time until then.
async fn wait(
    completed: impl Future<Output = Result<(), ResourceError>>,
    state: &str,
    longest: Duration,
    cluster: &Cluster,
) -> Result {
    let explain = async {
        tokio::time::sleep(EXPLAIN_AFTER).await;
        let seconds = longest.as_secs_f64().ceil();
        stderr::tell(format_args!(
            "{state}: the cluster waits until the client can't count on it, for up to {seconds} s in all"
        ));
        std::future::pending().await
    };
    let completed = tokio::select! {
        completed = timeout(longest.saturating_add(cluster.timeout), completed) => completed,
        never = explain => never,
    };
    let rest = "the cluster completes this by itself";
    match completed {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => bail!(OutcomeUnknown, "{state}, and the cluster has stopped answering; {rest}"),
        Err(_) => {
            bail!(OutcomeUnknown, "{state}; a new leader waits out the session timeout again, and {rest}")
        }
    }
}
