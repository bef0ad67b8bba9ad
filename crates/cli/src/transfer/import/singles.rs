//! Imports the resources that consist of a single line: values, counters, semaphores, latches and shards.

use atomix::Consistency::Linearizable;
use atomix::coordination::latch::{self, Latch};
use atomix::coordination::semaphore::{self, Semaphore};
use atomix::resource::Bytes;
use atomix::shards::{self, Layout, Shards};
use atomix::variables::long::{self, Long};
use atomix::variables::value::op::When;
use atomix::variables::value::{self, Value};

use super::pass::{Found, Pass};
use crate::exit::{Result, failure};
use crate::transfer::record::Record;

pub(super) async fn import(pass: &mut Pass<'_>) -> Result {
    let Some((line, record)) = pass.records().next().transpose()? else { return Ok(()) };
    let Some(record) = pass.unexpired(line, record) else { return Ok(()) };
    match record {
        Record::Value { value, ttl_ms } => set_value(pass, line, value, ttl_ms).await,
        Record::Long(number) => set_long(pass, line, number).await,
        Record::Permits(permits) => set_permits(pass, line, permits).await,
        Record::Latch { count, left } => count_down(pass, line, count, left).await,
        Record::Layout { layout, is_set } => lay_out(pass, line, layout, is_set).await,
        Record::Entry { .. }
        | Record::Settings(_)
        | Record::Queued(..)
        | Record::Result(_)
        | Record::Journal(_)
        | Record::Item(_) => Ok(()),
    }
}

async fn set_value(pass: &mut Pass<'_>, line: u64, wanted: Bytes, keep_ms: Option<u64>) -> Result {
    let handle = pass.open::<Value>(&()).await?;
    let set = |when| handle.command(&value::op::Set { value: Some(wanted.clone()), when, keep_ms });
    let held = if pass.is_writing {
        set(When::Absent).await?.1.before
    } else {
        handle.query(&value::op::Get {}, Linearizable).await?.1
    };
    let found = Found::of(held.map(|held| held.value), &wanted);
    if pass.decide(line, found) && found == Found::Other {
        set(When::Always).await?;
    }
    Ok(())
}

async fn set_long(pass: &mut Pass<'_>, line: u64, wanted: i64) -> Result {
    let handle = pass.open::<Long>(&()).await?;
    let set = |when| handle.command(&long::op::Set { value: wanted, when });
    let held = if pass.is_writing {
        set(Some(0)).await?.1
    } else {
        handle.query(&long::op::Get {}, Linearizable).await?.1
    };
    // Don't treat an existing value of zero as a conflict, because an application may have opened the counter
    // without ever changing it.
    let is_untouched = held == 0 && (wanted != 0 || !pass.exists);
    let found = Found::of((!is_untouched).then_some(held), &wanted);
    if pass.decide(line, found) && found == Found::Other {
        set(None).await?;
    }
    Ok(())
}

async fn set_permits(pass: &mut Pass<'_>, line: u64, permits: u32) -> Result {
    let handle = pass.open::<Semaphore>(&pass.is_writing.then_some(permits)).await?;
    let held = handle.query(&semaphore::op::Inspect {}, Linearizable).await?.1.permits;
    let is_set = handle.query(&semaphore::op::IsSet {}, Linearizable).await?.1;
    if pass.decide(line, Found::of((is_set || held != permits).then_some(held), &permits)) {
        handle.command(&semaphore::op::SetPermits { permits }).await?;
    }
    Ok(())
}

async fn count_down(pass: &mut Pass<'_>, line: u64, count: u64, left: u64) -> Result {
    let handle = pass.open::<Latch>(&pass.is_writing.then_some(count)).await?;
    let held = handle.query(&latch::op::Inspect {}, Linearizable).await?.1;
    if pass.exists && (held.count, held.left) == (count, left) {
        pass.decide(line, Found::Same);
    } else if (held.count, held.left) != (count, count) {
        // A latch can only count down, so even `--overwrite` can't reset one.
        pass.keep_existing(
            1,
            line,
            "is a latch with a different count; add --skip-existing to keep it. If no client uses the \
             latch, you can delete it instead",
        );
    } else if pass.decide(line, Found::Nothing) {
        handle.command(&latch::op::CountDown { by: count - left }).await?;
    }
    Ok(())
}

async fn lay_out(pass: &mut Pass<'_>, line: u64, layout: Layout, is_set: bool) -> Result {
    let handle = pass.open::<Shards>(&pass.is_writing.then(|| layout.clone())).await?;
    let (held, was_set) = handle.query(&shards::op::GetLayout {}, Linearizable).await?.1;
    let is_different = held != layout;
    let is_there = is_different || (pass.exists && (was_set || !is_set));
    if pass.decide(line, Found::of(is_there.then_some(held), &layout)) && (is_set || is_different) {
        handle
            .command(&shards::op::SetLayout { layout })
            .await?
            .1
            .map_err(|refusal| failure!("{refusal}"))?;
    }
    Ok(())
}
