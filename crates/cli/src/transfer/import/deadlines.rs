//! Tests that an import which times out says correctly whether it may have imported anything.

use super::*;
use crate::args::Command;
use crate::exit::Exit::Unreachable;
use crate::fixture::stages::{Scene, Stage, check_stages};

/// An empty cluster.
struct Destination(Atomix);

impl Scene for Destination {
    async fn prepare(atomix: Atomix) -> Self {
        Destination(atomix)
    }

    async fn state(&self) -> String {
        format!("{:?}", self.0.map::<String, u32>("/map").await.unwrap().get("k").await.unwrap())
    }

    async fn execute(atomix: &Atomix, command: &Command) -> Result {
        let Command::Import(args) = command else { panic!("{command:?}") };
        let lines = r#"{"type":"export","format":1,"path":"/map","cluster":"c","index":INDEX}
            {"type":"map","path":"/map","key":"k","value":1}
            {"type":"end"}"#;
        // The import has to append one entry to the log before it can write.
        let lines = lines.replace("INDEX", &(atomix.session().await?.id().0 + 1).to_string());
        import(atomix, args, &Input::read(lines.as_bytes(), "the input", None)?).await
    }
}

#[tokio::test(start_paused = true)]
async fn an_import_times_out_in_each_stage() {
    let [compare, raise] = [("compare", Unreachable), ("raise the IDs and tokens", Exit::OutcomeUnknown)]
        .map(|(name, exit)| Stage::harmless(name, exit).saying("nothing was imported"));
    let resumable = "run the same command again";
    let writing = |name| Stage::harmless(name, Exit::OutcomeUnknown).saying(resumable);
    let write = Stage::unknown("write").saying(resumable);
    let [look, open] = ["compare again", "open the map"].map(writing);
    check_stages::<Destination>(&[
        ("import - --dry-run", &[Stage::CONNECT, compare]),
        ("import - --allow-lower-tokens", &[Stage::CONNECT, compare, look, open, write]),
        ("import -", &[Stage::CONNECT, compare, raise, look, open, write]),
    ])
    .await;
}
