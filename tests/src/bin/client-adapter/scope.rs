//! A connection to the runner, and the messages that it carries.

use std::io::{self, Read, Write};
use std::time::Duration;

use atomix::queue::Failure;
use atomix::{Error, TransactionError};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub(crate) enum Command {
    Get {
        key: String,
    },
    Put {
        key: String,
        value: String,
    },
    Add,
    Update {
        key: String,
        note: String,
    },
    Submit {
        task: String,
    },
    Publish {
        message: String,
    },
    Transact,
    RequireAbsent {
        key: String,
    },
    Complete {
        value: Option<String>,
    },
    FinishStep {
        value: String,
    },
    PutOutside {
        key: String,
        value: String,
    },
    Lock,
    Work {
        concurrency: usize,
        #[serde(default)]
        undo: bool,
    },
    Step {
        name: String,
    },
    Sleep {
        name: String,
        seconds: u64,
    },
    Progress {
        value: String,
    },
    Result {
        id: String,
    },
    FollowTask {
        id: String,
    },
    Join {
        name: String,
        shards: u32,
    },
    AwaitLoss,
    AwaitStop,
    Block,
    Watch,
    View,
    Subscribe,
    SetAdd {
        value: String,
    },
    MultimapPut {
        value: String,
    },
    Push {
        value: String,
    },
    Pop,
    NextId,
    SetPermits {
        permits: u32,
    },
    AcquireAll {
        key: String,
        requests: u64,
        tokens: u64,
    },
    Settle {
        key: String,
        estimated: u64,
        actual: u64,
    },
    Schedule,
    CreateJournal {
        max_bytes: u64,
    },
    Append {
        value: String,
    },
    Follow {
        after: String,
    },
    ReadPage,
    Advance {
        from: String,
        to: String,
    },
    Rewind {
        after: String,
    },
    Process,
    Return {
        result: Ending,
        value: Option<String>,
    },
}

/// How the runner wants a scope's code to end.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Ending {
    Done,
    Fail,
    Dead,
    Postpone,
}

/// The value that a scope's code returns, or its failure.
pub(crate) type Returned = Result<Option<String>, Failure>;

impl Ending {
    pub(crate) fn with(self, value: Option<String>) -> Returned {
        const WHY: &str = "the scenario says so";
        match self {
            Ending::Done => Ok(value),
            Ending::Fail => Err(Failure::new(WHY)),
            Ending::Dead => Err(Failure::permanent(WHY)),
            Ending::Postpone => Err(Failure::postpone(Duration::from_millis(1), WHY)),
        }
    }
}

/// Dropping this value tells the runner that the scope's code has stopped.
pub(crate) struct Scope(BufReader<TcpStream>);

impl Scope {
    pub(crate) async fn open(runner: &str, greeting: Value) -> Self {
        let mut scope = Scope(BufReader::new(TcpStream::connect(runner).await.expect("the runner listens")));
        scope.send(greeting).await;
        scope
    }

    pub(crate) async fn next(&mut self) -> Command {
        let mut line = String::new();
        self.0.read_line(&mut line).await.expect("the runner is there");
        serde_json::from_str(&line).expect("a command")
    }

    pub(crate) async fn send(&mut self, message: Value) {
        self.0.write_all(format!("{message}\n").as_bytes()).await.expect("the runner is there");
    }

    pub(crate) async fn reply(&mut self, result: Result<Value, Error>) {
        let reply = match result {
            Ok(value) => json!({"ok": value}),
            Err(error) => json!({"error": name_of(&error), "text": error.to_string()}),
        };
        self.send(reply).await;
    }
}

/// Opens a scope that nothing can cancel, and blocks the thread until the runner ends it.
pub(crate) fn block(runner: &str) -> io::Result<()> {
    let mut stream = std::net::TcpStream::connect(runner)?;
    writeln!(stream, "{}", json!({"scope": "blocked"}))?;
    stream.read_exact(&mut [0])
}

fn name_of(error: &Error) -> &'static str {
    match error {
        Error::Lost(_) => "lost",
        _ if error.is_unknown() => "unknown",
        _ if error.is_fenced() => "lost",
        Error::Transaction(TransactionError::Unmet(_)) => "unmet",
        _ if error.is_not_done() => "not-done",
        _ => "other",
    }
}
