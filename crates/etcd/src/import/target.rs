//! Sends the imported leases and keys to the store.

use std::collections::BTreeSet;
use std::mem;

use atomix::permissions::Rule;
use atomix::resource::{Apply, Handle, Operation};
use atomix::{Atomix, NotDone, ResourceError};

use super::{BATCH_BYTES, BATCH_KEYS, ImportError};
use crate::PATH;
use crate::store::op::{self, Refusal};
use crate::store::txn::{Entry, NO_LEASE, Record};
use crate::store::{MANY_KEYS, MAX_KEYS, Store};
use crate::wire::messages::KeyValue;

/// The store that an import is writing to.
pub(super) struct Target {
    pub(super) store: Handle<Store>,
    pub(super) import: u64,
    pub(super) quota: u64,
    pub(super) leases: BTreeSet<i64>,
}

impl Target {
    pub(super) async fn add(&mut self, page: Vec<KeyValue>) -> Result<(), ImportError> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        for KeyValue { key, value, create_revision: created, mod_revision: modified, version, lease } in page
        {
            let entry = Entry::from(Record { key, value, created, modified, version, lease });
            if !batch.is_empty() && (batch.len() == BATCH_KEYS || bytes + entry.bytes() > BATCH_BYTES) {
                self.send(Vec::new(), mem::take(&mut batch)).await?;
                bytes = 0;
            }
            bytes += entry.bytes();
            batch.push(entry);
        }
        self.send(Vec::new(), batch).await
    }

    pub(super) async fn send(
        &mut self,
        mut leases: Vec<(i64, i64)>,
        entries: Vec<Entry>,
    ) -> Result<(), ImportError> {
        self.leases.extend(leases.iter().map(|(id, _)| *id));
        for id in entries.iter().map(|entry| entry.lease).filter(|id| *id != NO_LEASE) {
            // If the source didn't list a key's lease, the lease expired or was revoked after the revision
            // that is being copied. Create the lease with the minimum TTL.
            leases.extend(self.leases.insert(id).then_some((id, 0)));
        }
        let (import, quota) = (self.import, self.quota);
        let batch = op::Import { import, leases, entries, quota };
        match self.store.command(&batch).await {
            // Resend the batch with the higher limit. The store skips the entries that it already added.
            Ok((_, Err(Refusal::LeaseFull))) => {
                let op::Import { leases, entries, .. } = batch;
                command(&self.store, &op::ImportMany { import, leases, entries, quota }).await
            }
            outcome => explain(outcome),
        }
    }
}

pub(super) async fn command<T, O: Operation<Reply = Result<T, Refusal>>>(
    store: &Handle<Store>,
    command: &O,
) -> Result<T, ImportError>
where
    Store: Apply<O>,
    Result<T, Refusal>: serde::de::DeserializeOwned,
{
    explain(store.command(command).await)
}

fn explain<T>(outcome: Result<(atomix::Index, Result<T, Refusal>), ResourceError>) -> Result<T, ImportError> {
    let problem = match outcome {
        Ok((_, Ok(reply))) => return Ok(reply),
        Ok((_, Err(Refusal::NotEmpty))) => {
            format!(
                "this cluster's etcd key space has already been used. If clients still need the existing \
                 keys, import into a different cluster. If you are sure you want to erase the keys, take a \
                 backup and then run `atomix delete {PATH} --force`"
            )
        }
        Ok((_, Err(Refusal::ImportReplaced))) => {
            "this import was superseded by a newer import; wait for the newer one to finish".into()
        }
        Ok((_, Err(Refusal::NoSpace))) => {
            "the keys would exceed the etcd quota: raise the quota on the servers, then run the import \
             again with the same higher quota"
                .into()
        }
        Ok((_, Err(Refusal::LeaseFull))) => {
            format!(
                "a lease has too many keys (the limit is {MANY_KEYS}): spread the keys across several \
                 leases in etcd, then run the import again"
            )
        }
        Err(ResourceError::NotUnderstood { .. }) => {
            format!(
                "a lease has more than {MAX_KEYS} keys, which this cluster doesn't support until its \
                 upgrade is finished: run `atomix upgrade finish`, then run the import again"
            )
        }
        Ok((_, Err(refusal))) => format!("the source sent data that isn't valid for etcd: {refusal:?}"),
        Err(ResourceError::NotDone(NotDone::TooLarge)) => {
            "a value is too large: to import values of up to 1.5 MiB, every server must run Atomix 0.3.0 \
             or later, and a Rust client needs a `command_bytes` of 1664KiB"
                .into()
        }
        Err(error) => return Err(ImportError::Cluster(error.into())),
    };
    Err(ImportError::Refused(problem))
}

/// Returns whether anonymous clients can access the keys, either because the cluster has no ACL rules or
/// because a rule allows it.
pub(super) async fn is_open(atomix: &Atomix) -> Result<bool, atomix::Error> {
    let listing = async { Ok(atomix.permissions().await?.list().await?) };
    let opens_keys = |rule: &Rule| {
        let below = PATH.strip_prefix(rule.prefix.trim_end_matches('/'));
        rule.client == "anonymous" && below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    match listing.await {
        Ok(listing) => Ok(listing.rules.is_empty() || listing.rules.iter().any(opens_keys)),
        // Being forbidden to list the rules shows that the cluster has some.
        Err(atomix::Error::Resource(ResourceError::NotDone(NotDone::Forbidden))) => Ok(false),
        Err(error) => Err(error),
    }
}
