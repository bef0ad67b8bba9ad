//! `atomix value`, `atomix long`, `atomix ids`.

use atomix::resource::encoding::Any;
use atomix::{DistributedIdGenerator, DistributedLong, DistributedValue};
use atomix_http::json::MAX_EXACT;

use crate::args::{Ids, Long, NumberAt, ResourceQuery, Value, ValueAt};
use crate::exit::{Result, ensure, print, say};
use crate::output::text::change_line;
use crate::resources::values::{print_values, read};

type AnyValue = DistributedValue<Any>;

/// The phrases that `At::follow` uses in its messages when watching a value or counter.
const WATCH: [&str; 2] = ["watching", "watch again (a new watch starts with the current value)"];

/// Runs `atomix value`.
pub(crate) async fn run_value(args: Value) -> Result {
    match args {
        Value::Get(ResourceQuery { at, json }) => {
            let value = at.find(async |value: AnyValue| Ok(value.get().await?)).await?;
            ensure(print_values(value.as_slice(), json), format!("{} has no value", at.path))
        }
        Value::Set { value: ValueAt { at, value, json, output }, ttl } => {
            let value = read(value.as_deref(), None, json)?;
            let set = async |variable: AnyValue| match ttl {
                Some(ttl) => Ok(variable.set_for(&value, ttl).await?),
                None => {
                    print_values(variable.get_and_set(&value).await?.as_slice(), json || output.is_json());
                    Ok(())
                }
            };
            at.open(set).await
        }
        Value::Clear(at) => at.find(async |value: AnyValue| Ok(value.clear().await?)).await,
        Value::Watch { look: ResourceQuery { at, json }, output } => {
            let line = |value| match value {
                None => change_line("none", None, json, output.is_json()),
                Some(value) => change_line("value", Some(&value), json, output.is_json()),
            };
            let open = async |value: AnyValue| Ok(value.watch().await?);
            at.follow(WATCH, false, open, async |values| values.next().await.map(line)).await
        }
    }
}

/// Runs `atomix long`.
pub(crate) async fn run_long(args: Long) -> Result {
    match args {
        Long::Get(at) => at.find(async |long: DistributedLong| Ok(long.get().await?)).await.map(print),
        Long::Set(NumberAt { at, number }) => {
            at.open(async |long: DistributedLong| Ok(long.get_and_set(number).await.map(print)?)).await
        }
        Long::Add(NumberAt { at, number }) => {
            at.open(async |long: DistributedLong| Ok(long.add_and_get(number).await.map(print)?)).await
        }
        Long::Watch { at, json: _ } => {
            let open = async |long: DistributedLong| Ok(long.watch().await?);
            let line = |number: i64| number.to_string();
            at.follow(WATCH, false, open, async |numbers| numbers.next().await.map(line)).await
        }
    }
}

/// Runs `atomix ids`.
pub(crate) async fn run_ids(Ids::Next { at, count, quoted, json }: Ids) -> Result {
    at.open(async |ids: DistributedIdGenerator| {
        for _ in 0..count {
            let id = ids.next_id().await?;
            let quote = if quoted || (json && id > MAX_EXACT) { "\"" } else { "" };
            say!("{quote}{id}{quote}");
        }
        Ok(())
    })
    .await
}
