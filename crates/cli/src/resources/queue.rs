//! `atomix queue`.

use atomix::collections::DistributedQueue;
use atomix::collections::queue::{QueueChange, QueueStream};
use atomix::resource::encoding::Any;
use serde_json::json;

use crate::args::{Queue, ResourceQuery, StatusQuery, ValueAt};
use crate::exit::{Result, ensure, say};
use crate::output::text::change_line;
use crate::resources::values::{print_values, read};

type AnyQueue = DistributedQueue<Any>;

/// Runs `atomix queue`.
pub(crate) async fn run(args: Queue) -> Result {
    match args {
        Queue::Push(ValueAt { at, value, json, .. }) => {
            let item = read(value.as_deref(), None, json)?;
            at.open(async |queue: AnyQueue| Ok(queue.push(&item).await?)).await
        }
        Queue::Pop(look) => item(&look, async |queue| Ok(queue.pop().await?)).await,
        Queue::Peek(look) => item(&look, async |queue| Ok(queue.peek().await?)).await,
        Queue::Status(StatusQuery { look: ResourceQuery { at, json }, long }) => {
            let (found, named) = at.status(async |queue: AnyQueue| Ok(queue.inspect().await?)).await?;
            let counts = found.map(|found| [found.ready, found.in_hand, found.dead]);
            let [ready, in_hand, dead] = counts.unwrap_or_default();
            let text =
                counts.map_or("unused".into(), |_| format!("{ready} ready, {in_hand} in hand, {dead} dead"));
            // Without `--long`, the JSON must stay exactly as older releases printed it.
            if json && !long {
                say!(r#"{{"ready":{ready},"in_hand":{in_hand},"dead":{dead}}}"#);
            } else {
                named.print(json, long, (text, json!({ "ready": ready, "in_hand": in_hand, "dead": dead })));
            }
            Ok(())
        }
        Queue::Clear(ResourceQuery { at, .. }) => {
            at.find(async |queue: AnyQueue| Ok(queue.clear().await?)).await
        }
        Queue::Watch { look: ResourceQuery { at, json }, output } => {
            let line = |change| match change {
                QueueChange::Added(item) => change_line("added", Some(&item), json, output.is_json()),
                QueueChange::Removed(item) => change_line("removed", Some(&item), json, output.is_json()),
            };
            let open = async |queue: AnyQueue| Ok(queue.watch().await?);
            let next = async |changes: &mut QueueStream<Any>| changes.next().await.map(line);
            at.follow(["watching", "watch again"], false, open, next).await
        }
    }
}

/// Prints the item that an operation returns. Fails if there is none.
async fn item(
    ResourceQuery { at, json }: &ResourceQuery,
    operation: impl AsyncFnOnce(AnyQueue) -> Result<Option<Any>>,
) -> Result {
    let is_any = at.find(async |queue| Ok(print_values(operation(queue).await?.as_slice(), *json))).await?;
    ensure(is_any, format!("{} is empty", at.path))
}
