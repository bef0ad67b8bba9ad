//! Contract rows for journals.

use std::time::Duration;

use atomix::{DistributedJournal, Error, JournalError, Retention, Start, Transaction, WhenFull};

use crate::contract::frame::{Item, Table, TableOf, burst, user_code};

pub(super) fn retention() -> Retention {
    Retention::new(Duration::from_secs(1 << 30), 16 << 20, WhenFull::DropOldest)
}

/// Accepts that a concurrent call of the same row has already advanced the reader.
fn or_overtaken<T>(result: Result<T, impl Into<Error>>) -> Result<(), Error> {
    match result.map_err(Into::into) {
        Err(error) if !matches!(error.downcast_ref(), Some(JournalError::Moved { .. })) => Err(error),
        _ => Ok(()),
    }
}

/// Each row starts with one item, and with the reader `r` before it.
pub(super) fn journal() -> Table {
    let table = TableOf::new(async |x| x.atomix.journal::<Item>(&x.path, retention()).await)
        .reset(async |journal, x| {
            journal.trim(journal.status().await?.newest).await?;
            journal.reader("r", Start::Now).await?.rewind(Start::Now).await?;
            Ok(journal.append(&x.old()).await?)
        })
        .contents(async |journal, _| {
            let status = journal.status().await?;
            Ok((status.items, Vec::from_iter(status.readers.iter().map(|reader| reader.lag))))
        })
        .reader(async |journal, _| {
            // The table's reset trims items that a follower may not have read.
            loop {
                match journal.next_page(Start::Now, 1).await {
                    Ok(_) | Err(JournalError::Dropped { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        })
        .order(async |journal, _| {
            burst(&**journal, async |journal: &DistributedJournal<Item>, n| {
                Ok(journal.append(&Item::from(n)).await?.into())
            })
            .await
        });
    rows!(table, |journal, x| {
        DistributedJournal {
            writes append: journal.append(&x.value()).await?;
            calls read: journal.read(Start::Last(1), 1).await?;
            calls next_page: journal.next_page(Start::Beginning, 1).await?;
            waits next_page: journal.next_page(Start::Now, 1).await?;
            calls follow: journal.follow(Start::Beginning).await?;
            calls reader: journal.reader("r", Start::Now).await?;
            writes trim: journal.trim(journal.status().await?.newest).await?;
            calls set_retention: journal.set_retention(Retention::new(x.time(), 16 << 20, WhenFull::DropOldest)).await?;
            calls status: journal.status().await?;
            calls fenced: { let guard = x.guard().await?; journal.fenced(&guard).append(&x.value()).await? };
        }
        Follower {
            calls next: { let mut follower = journal.follow(Start::Now).await?; journal.append(&x.value()).await?; follower.next().await? };
            waits next: journal.follow(Start::Now).await?.next().await?;
        }
        Reader {
            calls read: journal.existing_reader("r").read().await?;
            calls next_page: journal.existing_reader("r").next_page().await?;
            calls process: journal.existing_reader("r").process(async |_, _| { user_code("the handler"); Ok(()) }).await?;
            writes advance: { let status = journal.status().await?; or_overtaken(journal.existing_reader("r").advance(status.oldest, status.newest).await)? };
            writes rewind: journal.existing_reader("r").rewind(Start::Now).await?;
            calls status: journal.existing_reader("r").status().await?;
            writes remove: journal.existing_reader("r").remove().await?;
        }
        JournalWithin {
            writes append: { let txn = Transaction::new(); journal.within(&txn).append(&x.value()); txn.commit().await? };
            writes trim: { let (txn, status) = (Transaction::new(), journal.status().await?); journal.within(&txn).trim(status.newest); txn.commit().await? };
        }
        ReaderWithin {
            writes advance: { let (txn, status) = (Transaction::new(), journal.status().await?); journal.existing_reader("r").within(&txn).advance(status.oldest, status.newest); or_overtaken(txn.commit().await)? };
            writes rewind: { let txn = Transaction::new(); journal.existing_reader("r").within(&txn).rewind(Start::Now); txn.commit().await? };
        }
    })
}
