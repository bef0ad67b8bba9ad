//! Tests that a journal keeps its positions through an export and an import, even an interrupted one.

use std::time::Duration;

use atomix::{DistributedJournal, JournalError, Retention, Start, WhenFull};

use super::{client, import};
use crate::support::servers::served;

#[tokio::test]
async fn l40_an_imported_journal_continues_the_exported_one() {
    let (cluster, shell) = served().await;
    let atomix = client(&cluster).await;
    let retention = Retention::new(Duration::from_hours(24), 3 * 33, WhenFull::DropOldest);
    let journal = atomix.journal::<u8>("/j", retention).await.unwrap();
    journal.reader("slow", Start::Now).await.unwrap();
    let mut positions = Vec::new();
    for value in 0..4 {
        positions.push(journal.append(&value).await.unwrap());
    }
    journal.reader("quick", positions[2].into()).await.unwrap();
    let export = shell.out("export /j").await;
    let lines = Vec::from_iter(export.lines());
    let lost = journal.append(&4).await.unwrap();

    // An import that stops after the first item, and then the same import in full.
    atomix.delete("/j").await.unwrap();
    assert_eq!(import(&shell, &export, "--dry-run", 0).await, [4, 0, 0, 0, 0]);
    assert_eq!(atomix.exists("/j").await.unwrap(), None);
    assert_eq!(import(&shell, &lines[1..3].join("\n"), "", 0).await, [2, 0, 0, 0, 0]);
    assert_eq!(import(&shell, &export, "", 0).await, [2, 2, 0, 0, 0]);

    let journal: DistributedJournal<u8> = atomix.journal("/j", retention).await.unwrap();
    let page = journal.existing_reader("quick").read().await.unwrap();
    assert_eq!((page.items.len(), page.items[0].value, page.end()), (1, 3, positions[3]));
    let missed = journal.existing_reader("slow").read().await;
    assert_eq!(missed, Err(JournalError::Dropped { oldest: positions[0] }));
    assert!(journal.append(&5).await.unwrap() > lost);
    assert_eq!(journal.read(lost.into(), 1).await, Err(JournalError::UnknownPosition { position: lost }));
    assert_eq!(import(&shell, &export, "", 0).await, [0, 4, 0, 0, 0]);

    // A journal with other items is never changed, but an unused one is.
    atomix.delete("/j").await.unwrap();
    let other = atomix.journal::<u8>("/j", retention).await.unwrap();
    other.append(&9).await.unwrap();
    assert_eq!(import(&shell, &export, "--overwrite", 1).await, [0, 0, 0, 0, 4]);
    assert_eq!(import(&shell, &export, "--skip-existing", 0).await, [0, 0, 0, 4, 0]);
    atomix.journal::<u8>("/unused", retention).await.unwrap();
    assert_eq!(import(&shell, &export, "--to /unused", 0).await, [4, 0, 0, 0, 0]);

    let far = format!(r#"{{"type":"item","path":"/j","position":{},"value":1}}"#, 1_u64 << 52);
    for (input, remedy) in [
        ([lines[2], lines[1]], "a `journal` line before"),
        ([lines[1], &[lines[3], lines[2]].join("\n")], "keep a journal's lines in order"),
        ([lines[1], &far], "without --allow-lower-tokens"),
    ] {
        shell.write("input", input.join("\n"));
        let ended = shell.run("import input --allow-lower-tokens").await;
        assert!(ended.err.contains(remedy) && ended.err.contains("nothing was imported"), "{ended:?}");
    }
}
