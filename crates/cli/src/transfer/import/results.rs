//! Imports the results that a queue kept. A result keeps its task's ID, so importing it again changes nothing.

use atomix::Consistency;
use atomix::queue::Queue;
use atomix::queue::op::{Follow, ImportResults};
use atomix::resource::Handle;

use super::pass::{Found, Pass};
use crate::exit::Result;
use crate::transfer::record::Record;

pub(super) async fn import(pass: &mut Pass<'_>, queue: &Handle<Queue>) -> Result {
    for batch in pass.batches() {
        let mut lookups = Vec::new();
        for (line, record) in batch? {
            if matches!(record, Record::Result(_))
                && let Some(Record::Result(result)) = pass.unexpired(line, record)
            {
                lookups.push((
                    line,
                    queue.query(&Follow { task: result.id }, Consistency::Linearizable),
                    result,
                ));
            }
        }
        let mut results = Vec::new();
        for (line, lookup, result) in lookups {
            match lookup.await?.1 {
                None if pass.decide(line, Found::Nothing) => results.push(result),
                None => {}
                Some(found) if found.state.is_none() && found.result == result.kept.result => {
                    pass.decide(line, Found::Same);
                }
                // The ID belongs to another task here, or to this one in an earlier state.
                Some(_) => {
                    pass.bar.inc(1);
                    pass.tally.skipped += 1;
                }
            }
        }
        if !results.is_empty() {
            queue.command(&ImportResults { results }).await?;
        }
    }
    Ok(())
}
