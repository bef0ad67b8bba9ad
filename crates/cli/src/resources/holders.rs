//! `atomix holders`, and the holders and waiters that other commands name.

use std::cmp::Reverse;
use std::convert::Infallible;
use std::time::Duration;

use atomix::overview::{Elapsed, Participant, Role};
use atomix::resource::ResourceHandle;
use atomix::{Atomix, Error, ResourceError};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::args::{At, HolderOrder, Holders};
use crate::client::session;
use crate::exit::{Failure, Result, failure, note, say};
use crate::output::clients::{activity, elapsed, json_line, participant_json, participant_table};
use crate::output::stderr;

/// Most lines of holders and waiters in the status of a resource.
const STATUS_LINES: usize = 100;
/// Most clients in a message.
const NAMED: usize = 3;
/// Time after which a command says that it waits. A shorter wait is not worth a line in a job's log.
const PATIENCE: Duration = Duration::from_millis(500);
/// How often a command looks for its request among the waiters. A slow cluster may not have applied it yet.
const LOOKS: u32 = 5;

/// Runs `atomix holders`.
pub(crate) async fn run(Holders { under, look, sort, limit }: &Holders) -> Result {
    let found = session::with(&look.cluster, async |atomix| {
        atomix.participants(under).await.map_err(explain_version)
    });
    let mut found = found.await?;
    match sort {
        HolderOrder::Path => {}
        HolderOrder::Duration => found.sort_by_key(|participant| Reverse(participant.duration)),
    }
    let found = cut_to(&found, *limit);
    if look.json {
        say!("{}", json_line(&found.iter().map(participant_json).collect()));
    } else {
        say!("{}", participant_table(found, true));
    }
    Ok(())
}

/// Returns the first rows of a list, and says if there are more.
pub(crate) fn cut_to<T>(rows: &[T], limit: Option<usize>) -> &[T] {
    let shown = limit.unwrap_or(usize::MAX).min(rows.len());
    if shown < rows.len() {
        note(&format!("these are the first {shown} of {}", rows.len()));
    }
    &rows[..shown]
}

fn is_too_old(error: &Error) -> bool {
    matches!(error, Error::Resource(ResourceError::NotUnderstood { .. }))
}

/// Converts the error of a query for clients.
pub(crate) fn explain_version(error: Error) -> Failure {
    if is_too_old(&error) {
        return failure!("the servers are too old to name clients, holders and waiters: upgrade them");
    }
    error.into()
}

/// The holders and waiters in the status of a resource. `None` if the servers are too old to name them.
pub(crate) struct Named(Option<Vec<Participant>>);

impl Named {
    /// Reads the holders and waiters of a resource.
    pub(crate) async fn at(atomix: &Atomix, path: &str) -> Result<Self> {
        match atomix.participants_at(path).await {
            Err(error) if is_too_old(&error) => Ok(Named(None)),
            found => Ok(Named(Some(found?))),
        }
    }

    /// Returns the text of a status, with a table of the holders and waiters below it.
    pub(crate) fn below(&self, text: String) -> String {
        let found = self.0.as_deref().unwrap_or_default();
        let Some(first) = found.first() else { return text };
        let (shown, rest) = found.split_at(found.len().min(STATUS_LINES));
        let text = format!("{text}\n\n{}", participant_table(shown, false));
        if rest.is_empty() {
            return text;
        }
        let path = crate::output::text::name(&first.path);
        format!("{text}\nand {} more: see `atomix holders {path}`", rest.len())
    }

    /// Returns the JSON of a status with the holders and waiters, as one line.
    pub(crate) fn within(&self, mut json: Value) -> String {
        if let Value::Object(fields) = &mut json {
            let found = self.0.as_ref().map(|found| found.iter().map(participant_json).collect());
            fields.insert("participants".into(), found.unwrap_or(Value::Null));
        }
        json_line(&json)
    }

    /// Prints one of the two forms of a status.
    pub(crate) fn print(&self, is_json: bool, (text, json): (String, Value)) {
        say!("{}", if is_json { self.within(json) } else { self.below(text) });
    }
}

impl At {
    /// Inspects the resource if there is one, and reads its holders and waiters.
    pub(crate) async fn status<H: ResourceHandle, T>(
        &self,
        inspect: impl AsyncFnOnce(H) -> Result<T>,
    ) -> Result<(Option<T>, Named)> {
        session::with(&self.cluster, async |atomix| {
            let found = match atomix.exists(&self.path).await? {
                Some(_) => Some(inspect(atomix.get(&self.path).await?).await?),
                None => None,
            };
            Ok((found, Named::at(atomix, &self.path).await?))
        })
        .await
    }
}

/// Runs a request that may wait at a path. If it does, says once for which clients.
pub(crate) async fn announced<T>(atomix: &Atomix, path: &str, request: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        result = request => result,
        never = announce(atomix, path) => match never {},
    }
}

/// Failures stay silent here, because the request reports those that matter.
async fn announce(atomix: &Atomix, path: &str) -> Infallible {
    for look in 0..LOOKS {
        sleep(PATIENCE * (1 << look)).await;
        match atomix.awaited_at(path).await {
            Ok(Some(before)) if before.is_empty() => stderr::tell(format_args!("waiting at {path}")),
            Ok(Some(before)) => stderr::tell(format_args!("waiting at {path}, where {}", in_words(&before))),
            Ok(None) | Err(_) => continue,
        }
        break;
    }
    std::future::pending().await
}

/// Returns the holders of a resource in words, if the cluster names them at once.
pub(crate) async fn holders_in_words(atomix: &Atomix, path: &str) -> Option<String> {
    let mut found = timeout(session::COURTESY, atomix.participants_at(path)).await.ok()?.ok()?;
    found.retain(|participant| participant.role == Role::Holder);
    (!found.is_empty()).then(|| in_words(&found))
}

fn in_words(participants: &[Participant]) -> String {
    let sentence = |participant: &Participant| {
        let Participant { client, duration, .. } = participant;
        let time = if *duration == Elapsed::default() {
            String::new()
        } else {
            format!(" (for {})", elapsed(*duration))
        };
        format!("session {} of {client} {}{time}", client.session, activity(participant))
    };
    let named: Vec<String> = participants.iter().take(NAMED).map(sentence).collect();
    named.join("; ") + if participants.len() > NAMED { "; and there are more" } else { "" }
}
