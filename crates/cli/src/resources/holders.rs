//! `atomix holders`, and the holders and waiters that other commands name.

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
use crate::legacy::{self, explain_version};
use crate::output::clients::{activity, elapsed, json_line, participant_json, participant_table};
use crate::output::stderr;
use crate::output::text::name;

/// Maximum number of lines of holders and waiters in the status of a resource.
const MAX_STATUS_LINES: usize = 100;
/// Maximum number of clients in a message.
const MAX_NAMED_CLIENTS: usize = 3;
/// Time after which a command says that it waits. A shorter wait is not worth a line in a job's log.
const ANNOUNCE_AFTER: Duration = Duration::from_millis(500);
/// Maximum time between two attempts to learn what a command waits for.
const MAX_PAUSE: Duration = Duration::from_secs(8);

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
        say!("{}", json_line(&Vec::from_iter(found.iter().map(participant_json))));
    } else {
        say!("{}", participant_table(found, true));
    }
    Ok(())
}

/// Returns the first rows of a list, and says if there are more.
pub(crate) fn cut_to<T>(rows: &[T], limit: Option<usize>) -> &[T] {
    let shown = limit.unwrap_or(usize::MAX).min(rows.len());
    if shown < rows.len() {
        note(&format!("showing the first {shown} of {}", rows.len()));
    }
    &rows[..shown]
}

/// The holders and waiters in the status of a resource. `None` if the servers are too old to name them.
pub(crate) struct Participants(Option<Vec<Participant>>);

impl Participants {
    /// Reads the holders and waiters of a resource.
    pub(crate) async fn at(atomix: &Atomix, path: &str) -> Result<Self> {
        legacy::participants(atomix, path).await.map(Participants)
    }

    /// Returns the text of a status, with a table of the holders and waiters below it.
    pub(crate) fn below(&self, text: String) -> String {
        let found = self.0.as_deref().unwrap_or_default();
        let Some(first) = found.first() else { return text };
        let (shown, rest) = found.split_at(found.len().min(MAX_STATUS_LINES));
        let text = format!("{text}\n\n{}", participant_table(shown, false));
        if rest.is_empty() {
            return text;
        }
        let path = name(&shell_word(&first.path));
        format!("{text}\nand {} more: see `atomix holders {path}`", rest.len())
    }

    /// Returns the JSON of a status with the holders and waiters, as one line.
    pub(crate) fn within(&self, status: impl Serialize) -> String {
        #[derive(Serialize)]
        struct StatusWithParticipants<T> {
            #[serde(flatten)]
            status: T,
            participants: Option<Vec<Value>>,
        }
        let participants = self.0.as_ref().map(|found| found.iter().map(participant_json).collect());
        json_line(&StatusWithParticipants { status, participants })
    }

    /// Prints one of the two forms of a status. A script gets the table only with `is_long`.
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
    /// Inspects the resource if there is one, and reads its holders and waiters.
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

/// What a command may wait for.
#[derive(Clone, Copy)]
pub(crate) enum Awaited {
    /// Its turn among the waiters of a resource.
    Grant,
    /// The acknowledgements of the resource's watchers.
    Watchers,
    /// The release of the resource by all its holders.
    Release,
}

impl Awaited {
    /// Runs a request that may wait at a path. If it does, says once for which clients.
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

    /// Failures stay silent here, because the request reports those that matter.
    async fn announce(self, atomix: &Atomix, path: &str) -> Infallible {
        let mut pause = ANNOUNCE_AFTER;
        loop {
            sleep(pause).await;
            // A slow cluster may not have applied the request yet.
            if let Ok(Some(line)) = self.describe(atomix, path).await {
                stderr::tell(format_args!("{line}"));
                return std::future::pending().await;
            }
            pause = MAX_PAUSE.min(2 * pause);
        }
    }

    /// Returns `None` if the cluster knows of no such wait.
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

/// Runs a request that may wait for its turn at a path. If it does, says once for which clients.
pub(crate) async fn announced<T>(atomix: &Atomix, path: &str, request: impl Future<Output = T>) -> T {
    Awaited::Grant.announced(atomix, path, request).await
}

async fn holders(atomix: &Atomix, path: &str) -> Result<Vec<Participant>, Error> {
    let mut found = atomix.participants_at(path).await?;
    found.retain(|participant| participant.role == Role::Holder);
    Ok(found)
}

/// Returns the holders of a resource in words, if the cluster names them at once.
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
