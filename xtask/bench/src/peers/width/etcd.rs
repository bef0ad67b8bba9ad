//! The operations through the etcd gateway, which has its own key space.

use bytes::Bytes;
use harness::task::Result;

use super::fixture::BATCH;
use super::work::Operation::{Get, List, Lock, Put, ReadKeys, Watch, WriteKeys};
use super::work::{Latency, Work};
use crate::peers::client::Client as _;
use crate::peers::client::etcd::Etcd;

pub(super) async fn measure<const IS_SECURE: bool>(address: &str, work: &Work) -> Result<Latency> {
    if ![Put, Get, List, Watch, Lock, WriteKeys, ReadKeys].contains(&work.operation) {
        return Ok(None);
    }
    let etcd = Etcd::<IS_SECURE>::connect(address).await?;
    let (keys, value) = (work.paths(), Bytes::from(work.value.clone()));
    for keys in keys.chunks(BATCH) {
        etcd.put_all(keys, &value).await?;
    }
    let key = &keys[keys.len() / 2];
    match work.operation {
        Put => work.time(async || etcd.put(key, &value).await.map(|()| true)).await,
        Get => work.time(async || Ok(etcd.get(key).await? == value.len())).await,
        List => work.time(async || Ok(etcd.list(&work.path).await? == keys.len())).await,
        Watch => {
            let mut watch = etcd.watch(key).await?;
            work.time(async || {
                etcd.put(key, &value).await?;
                Etcd::<IS_SECURE>::changed(&mut watch).await.map(|()| true)
            })
            .await
        }
        Lock => work.time(async || etcd.cycle_lock().await.map(|()| true)).await,
        WriteKeys => work.time(async || Ok(etcd.put_all(&keys, &value).await? == keys.len())).await,
        _ => work.time(async || Ok(etcd.get_all(&keys).await? == keys.len())).await,
    }
}
