//! `atomix holders`, and helpers that let other subcommands show who holds or is waiting for a resource.

use std::cmp::Reverse;
use std::convert::Infallible;
use std::io::{self, IsTerminal};
use std::time::Duration;

use atomix::overview::{Elapsed, Participant, Role, Wait};
use atomix::resource::ResourceHandle;
use atomix::resource::text::shell_word;
use atomix::{Atomix, Error};
use serde::Serialize;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::args::{At, HolderOrder, Holders};
use crate::client::session;
use crate::exit::{Result, note, say};
use crate::output::clients::{activity, elapsed, json_line, participant_json, participant_table};
use crate::output::stderr;
use crate::output::text::name;

/// The maximum number of holders and waiters to list in a resource's status.
const MAX_STATUS_LINES: usize = 100;
/// The maximum number of clients to name in a message.
const MAX_NAMED_CLIENTS: usize = 3;
/// How long a subcommand waits before it says that it is waiting. Shorter waits aren't worth a line in a
/// job's log.
const ANNOUNCE_AFTER: Duration = Duration::from_millis(500);
/// The maximum time between attempts to find out what a subcommand is waiting for.
const MAX_PAUSE: Duration = Duration::from_secs(8);

/// Runs `atomix holders`.
pub(crate) async fn run(Holders { under, look, sort, limit }: &Holders) -> Result {
    let found = session::with(&look.cluster, async |atomix| Ok(atomix.participants(under).await?));
    let mut found = found.await?;
    match sort {
        HolderOrder::Path => {}
        HolderOrder::Duration => found.sort_by_key(|participant| Reverse(participant.duration)),
    }
    let found = cut_to(&found, *limit);
    if look.json {
        say!("{}", json_line(&Vec::from_iter(found.iter().map(participant_json))));
    } else {
        say!("{}", participant_table(found, true));
    }
    Ok(())
}

/// Returns the first `limit` rows, and prints a note if any were left out.
pub(crate) fn cut_to<T>(rows: &[T], limit: Option<usize>) -> &[T] {
    let shown = limit.unwrap_or(usize::MAX).min(rows.len());
    if shown < rows.len() {
        note(&format!("showing the first {shown} of {}", rows.len()));
    }
    &rows[..shown]
}

/// The holders and waiters to show in a resource's status.
pub(crate) struct Participants(Vec<Participant>);

impl Participants {
    /// Reads the holders and waiters of a resource.
    pub(crate) async fn at(atomix: &Atomix, path: &str) -> Result<Self> {
        Ok(Participants(atomix.participants_at(path).await?))
    }

    /// Appends a table of the holders and waiters to the text of a status.
    pub(crate) fn below(&self, text: String) -> String {
        let found = &self.0;
        let Some(first) = found.first() else { return text };
        let (shown, rest) = found.split_at(found.len().min(MAX_STATUS_LINES));
        let text = format!("{text}\n\n{}", participant_table(shown, false));
        if rest.is_empty() {
            return text;
        }
        let path = name(&shell_word(&first.path));
        format!("{text}\nand {} more: see `atomix holders {path}`", rest.len())
    }

    /// Adds the holders and waiters to a status, and formats it as one line of JSON.
    pub(crate) fn within(&self, status: impl Serialize) -> String {
        #[derive(Serialize)]
        struct StatusWithParticipants<T> {
            #[serde(flatten)]
            status: T,
            participants: Vec<Value>,
        }
        let participants = self.0.iter().map(participant_json).collect();
        json_line(&StatusWithParticipants { status, participants })
    }

    /// Prints a status as text or JSON. The text includes the table of holders and waiters only on a terminal
    /// or with `is_long`, because scripts rely on the short format.
    pub(crate) fn print(&self, is_json: bool, is_long: bool, (text, json): (String, impl Serialize)) {
        if is_json {
            say!("{}", self.within(json));
        } else if is_long || io::stdout().is_terminal() {
            say!("{}", self.below(text));
        } else {
            say!("{text}");
        }
    }
}

impl At {
    /// Inspects the resource if it exists, and reads its holders and waiters.
    pub(crate) async fn status<H: ResourceHandle, T>(
        &self,
        inspect: impl AsyncFnOnce(H) -> Result<T>,
    ) -> Result<(Option<T>, Participants)> {
        session::with(&self.cluster, async |atomix| {
            let found = match atomix.exists(&self.path).await? {
                Some(_) => Some(inspect(atomix.get(&self.path).await?).await?),
                None => None,
            };
            Ok((found, Participants::at(atomix, &self.path).await?))
        })
        .await
    }
}

/// The things that a request can wait for.
#[derive(Clone, Copy)]
pub(crate) enum Awaited {
    /// The resource itself, for which the request has to queue with any other waiters.
    Grant,
    /// Acknowledgments from the resource's watchers.
    Watchers,
    /// All holders releasing the resource.
    Release,
}

impl Awaited {
    /// Runs a request. If it has to wait, prints one message that says which clients it is waiting for.
    pub(crate) async fn announced<T>(
        self,
        atomix: &Atomix,
        path: &str,
        request: impl Future<Output = T>,
    ) -> T {
        tokio::select! {
            biased;
            result = request => result,
            never = self.announce(atomix, path) => match never {},
        }
    }

    /// Prints the waiting message once, and never returns. Ignores errors, because the request itself reports
    /// the ones that matter.
    async fn announce(self, atomix: &Atomix, path: &str) -> Infallible {
        let mut pause = ANNOUNCE_AFTER;
        loop {
            sleep(pause).await;
            // Keep trying if there is nothing to report, since a slow cluster may not have applied the
            // request yet.
            if let Ok(Some(line)) = self.describe(atomix, path).await {
                stderr::tell(format_args!("{line}"));
                return std::future::pending().await;
            }
            pause = MAX_PAUSE.min(2 * pause);
        }
    }

    /// Describes what the request is waiting for. Returns `None` if the cluster doesn't show it as waiting.
    async fn describe(self, atomix: &Atomix, path: &str) -> Result<Option<String>, Error> {
        let (what, others) = match self {
            Awaited::Grant => {
                let Some(Wait { request, ahead, .. }) = atomix.wait_at(path).await? else { return Ok(None) };
                let what = if request.detail.is_empty() { "its turn" } else { &request.detail };
                let line = format!("waiting for {what} at {path}");
                return Ok(Some(if ahead.is_empty() {
                    line
                } else {
                    format!("{line}: {}", describe_participants(&ahead))
                }));
            }
            Awaited::Watchers => ("the watchers", atomix.late_watchers(path).await?),
            Awaited::Release => ("the release", holders(atomix, path).await?),
        };
        Ok((!others.is_empty())
            .then(|| format!("waiting for {what} of {path}: {}", describe_participants(&others))))
    }
}

/// Runs a request that may have to queue for the resource at `path`. If it does, prints one message that says
/// which clients are ahead of it.
pub(crate) async fn announced<T>(atomix: &Atomix, path: &str, request: impl Future<Output = T>) -> T {
    Awaited::Grant.announced(atomix, path, request).await
}

async fn holders(atomix: &Atomix, path: &str) -> Result<Vec<Participant>, Error> {
    let mut found = atomix.participants_at(path).await?;
    found.retain(|participant| participant.role == Role::Holder);
    Ok(found)
}

/// Describes a resource's holders for a message. Returns `None` if there are none, or if the query fails or
/// takes too long.
pub(crate) async fn describe_holders(atomix: &Atomix, path: &str) -> Option<String> {
    let found = timeout(session::CLOSE_TIMEOUT, holders(atomix, path)).await.ok()?.ok()?;
    (!found.is_empty()).then(|| describe_participants(&found))
}

fn describe_participants(participants: &[Participant]) -> String {
    let sentence = |participant: &Participant| {
        let Participant { client, duration, .. } = participant;
        let time = if *duration == Elapsed::default() {
            String::new()
        } else {
            format!(" (for {})", elapsed(*duration))
        };
        format!("session {} of {client} {}{time}", client.session, activity(participant))
    };
    let named: Vec<String> = participants.iter().take(MAX_NAMED_CLIENTS).map(sentence).collect();
    named.join("; ") + if participants.len() > MAX_NAMED_CLIENTS { "; and there are more" } else { "" }
}
