//! Imports the entries of maps, sets and multimaps.
//!
//! Each entry is first written only if its key is absent. An identical entry that already exists therefore
//! keeps its version and TTL, and repeating an import produces no events.

use atomix::Consistency;
use atomix::collections::legacy::map::{MapState, op as legacy};
use atomix::collections::tables::op::{Entry, Get, MapRefusal, When, Write};
use atomix::resource::{Answer, Apply, Bytes, Resource};
use futures_util::future::{FutureExt, LocalBoxFuture};

use super::pass::{Found, Pass};
use crate::exit::{Failure, Result, failure};
use crate::transfer::record::Record;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Request {
    Read,
    WriteIfAbsent,
    Overwrite,
}

/// The pending response to a request, which contains the key's previous entry.
type Reply = LocalBoxFuture<'static, Result<Option<Entry>>>;

pub(super) async fn import<T>(pass: &mut Pass<'_>) -> Result
where
    T: Resource<Configuration = ()> + Answer<Get> + Apply<Write>,
{
    let table = pass.open::<T>(&()).await?;
    let send = |request, key, value, keep_ms| {
        let when = match request {
            Request::Read => {
                return table
                    .query(&Get { key }, Consistency::Linearizable)
                    .map(|get| Ok(get?.1))
                    .boxed_local();
            }
            Request::WriteIfAbsent => When::Absent,
            Request::Overwrite => When::Always,
        };
        let write = table.command(&Write { key, value: Some(value), when, keep_ms });
        write.map(|write| Ok(write?.1.map_err(refused)?.before)).boxed_local()
    };
    import_entries(pass, &send).await
}

pub(super) async fn import_legacy(pass: &mut Pass<'_>) -> Result {
    let map = pass.open::<MapState>(&()).await?;
    let send = |request, key, value, _| match request {
        Request::Read => {
            map.query(&legacy::Get { key }, Consistency::Linearizable).map(|get| Ok(get?.1)).boxed_local()
        }
        Request::WriteIfAbsent => {
            map.command(&legacy::PutIfAbsent { key, value }).map(|put| put?.1.map_err(refused)).boxed_local()
        }
        Request::Overwrite => {
            map.command(&legacy::Put { key, value }).map(|put| put?.1.map_err(refused)).boxed_local()
        }
    };
    import_entries(pass, &send).await
}

async fn import_entries(
    pass: &mut Pass<'_>,
    send: &dyn Fn(Request, Bytes, Bytes, Option<u64>) -> Reply,
) -> Result {
    let first = if pass.is_writing { Request::WriteIfAbsent } else { Request::Read };
    for batch in pass.batches() {
        let mut sent = Vec::new();
        for (line, record) in batch? {
            let Some(Record::Entry { key, value, ttl_ms }) = pass.unexpired(line, record) else { continue };
            sent.push((send(first, key.clone(), value.clone(), ttl_ms), line, key, value, ttl_ms));
        }
        let mut overwrites = Vec::new();
        for (reply, line, key, value, ttl_ms) in sent {
            let found = Found::of(reply.await?.map(|held| held.value), &value);
            if pass.decide(line, found) && found == Found::Other {
                overwrites.push(send(Request::Overwrite, key, value, ttl_ms));
            }
        }
        for overwrite in overwrites {
            overwrite.await?;
        }
    }
    Ok(())
}

fn refused(refusal: MapRefusal) -> Failure {
    failure!("{refusal}")
}
