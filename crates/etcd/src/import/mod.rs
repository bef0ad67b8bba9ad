//! Copies the keys and leases of a running etcd cluster, the *source*, into an empty key space.

mod source;
mod target;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use atomix::Atomix;
use thiserror::Error;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use self::source::{
    all_from, count, has_users, only_leases_ended, read_leases, read_page, unreadable, with_causes,
};
use self::target::{Target, command, is_open};
use crate::gateway::StoreHandle;
use crate::store::op::{BeginImport, FinishImport};
use crate::wire::client::Client;
use crate::wire::messages::{AuthenticateRequest, AuthenticateResponse, RangeRequest};
use crate::{PATH, QUOTA};

/// The maximum number of keys, and the target size in bytes, of each page that is read from the source
/// cluster. The first page is small, and later pages grow as long as the values are small enough.
const PAGE_KEYS: usize = 8_192;
const PAGE_BYTES: usize = 16 << 20;
/// The maximum size in bytes of a page that has more than one key. A page can exceed `PAGE_BYTES` if its
/// values are larger than those in the previous page.
const MAX_PAGE: usize = 2 * PAGE_BYTES;
/// The maximum number of keys and bytes in one import command. A larger entry is sent on its own.
const BATCH_KEYS: usize = 2_000;
const BATCH_BYTES: usize = 512 << 10;
/// The timeouts for connecting to the source and for each of its responses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

/// Copies the data of a running etcd cluster into an Atomix cluster whose etcd key space is empty.
///
/// The import copies all keys as of one revision, and preserves each key's revisions, version and lease.
/// Every lease restarts with its full TTL when the import finishes. The history isn't copied, so watchers
/// have to read their keys again.
///
/// The gateways reject clients' requests until the import is complete. If the import fails, you can run it
/// again.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = atomix::Atomix::builder().command_bytes(atomix_etcd::COMMAND_BYTES);
/// let atomix = builder.connect("127.0.0.1:8701").await?;
/// let import = atomix_etcd::Import::from_etcd("127.0.0.1:2379");
/// let imported = import.run(&atomix, |progress| println!("{} keys", progress.keys)).await?;
/// println!("the revision is {}", imported.revision);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct Import {
    source: String,
    tls: Option<ClientTlsConfig>,
    user: Option<AuthenticateRequest>,
    quota: u64,
    allows_changes: bool,
    allows_open_cluster: bool,
}

/// The progress of an [`Import`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The number of keys copied so far.
    pub keys: u64,
    /// The total number of keys in the source.
    pub all_keys: u64,
    /// The total size in bytes of the keys and values copied so far.
    pub bytes: u64,
}

/// The result of a successful [`Import`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Imported {
    /// The number of keys that were copied.
    pub keys: u64,
    /// The number of leases that were copied.
    pub leases: u64,
    /// The source's revision at which the keys were copied.
    pub source_revision: i64,
    /// The key space's revision after the import, which is higher than any revision of the source.
    pub revision: i64,
    /// Whether the source uses authentication. Its users, passwords and roles aren't copied.
    pub has_users: bool,
}

/// The reason why an [`Import`] failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The source's address or the TLS certificates for connecting to it can't be used.
    #[error("{0}")]
    Settings(String),
    /// The source couldn't be reached, or it rejected a request.
    #[error("can't read from etcd: {0}")]
    Source(String),
    /// Clients wrote to the source during the import.
    #[error(
        "clients wrote to etcd during the import (its revision went from {copied} to {present}): stop \
         those clients, then run the import again"
    )]
    Changed {
        /// The revision that was copied.
        copied: i64,
        /// The source's revision after the keys were copied.
        present: i64,
    },
    /// The source uses authentication, but this cluster would let any client access the keys.
    #[error(
        "the source etcd cluster requires authentication, but this cluster would serve the imported keys \
         to any client that can connect; add ACL rules for {PATH} with `atomix permit` before importing"
    )]
    OpenCluster,
    /// The key space rejected the import, for example because it isn't empty.
    #[error("{0}")]
    Refused(String),
    /// A request to the Atomix cluster failed.
    #[error(transparent)]
    Cluster(#[from] atomix::Error),
}

impl Import {
    /// Creates an import from the etcd server at `source`, which is either `HOST:PORT` or a URL.
    ///
    /// If `source` is a comma-separated list, only the first address is used.
    pub fn from_etcd(source: impl Into<String>) -> Self {
        Import {
            source: source.into(),
            tls: None,
            user: None,
            quota: QUOTA,
            allows_changes: false,
            allows_open_cluster: false,
        }
    }

    /// Connects to the source with TLS, trusting the CA certificates in the PEM data `pem`.
    pub fn ca(mut self, pem: &[u8]) -> Self {
        self.tls = Some(self.tls.unwrap_or_default().ca_certificate(Certificate::from_pem(pem)));
        self
    }

    /// Presents a client certificate to the source. The certificate and its key must be in PEM format.
    pub fn identity(mut self, certificate: &[u8], key: &[u8]) -> Self {
        self.tls = Some(self.tls.unwrap_or_default().identity(Identity::from_pem(certificate, key)));
        self
    }

    /// Logs in to the source as the given user, who must have permission to read all keys.
    pub fn user(mut self, name: impl Into<String>, password: impl Into<String>) -> Self {
        self.user = Some(AuthenticateRequest { name: name.into(), password: password.into() });
        self
    }

    /// Sets the quota of the key space, which should match the quota of the gateways. The default is 2 GiB.
    ///
    /// The import fails if the source's data doesn't fit.
    pub fn quota(mut self, bytes: u64) -> Self {
        self.quota = bytes;
        self
    }

    /// Finishes the import even if clients wrote to the source in the meantime. Those writes aren't copied.
    pub fn despite_changes(mut self) -> Self {
        self.allows_changes = true;
        self
    }

    /// Allows importing from a source that uses authentication even if this cluster would let any client
    /// access the keys.
    pub fn despite_open_cluster(mut self) -> Self {
        self.allows_open_cluster = true;
        self
    }

    /// Runs the import, calling `report` with the progress after each page of keys.
    ///
    /// To import values larger than 1 MiB, you must configure the `atomix` client with
    /// [`COMMAND_BYTES`](crate::COMMAND_BYTES).
    ///
    /// # Errors
    /// Returns an error if the source can't be read or changes during the import, if the key space isn't
    /// empty, or if a request to the cluster fails. Also returns an error if the source uses authentication
    /// but the cluster's ACL rules don't protect the keys.
    pub async fn run(
        self,
        atomix: &Atomix,
        mut report: impl FnMut(Progress),
    ) -> Result<Imported, ImportError> {
        let source = self.connect().await?;
        let (revision, all_keys) = count(&source).await?;
        let has_users = self.user.is_some() || has_users(&source).await;
        if has_users && !self.allows_open_cluster && is_open(atomix).await? {
            return Err(ImportError::OpenCluster);
        }
        // Read the leases before the keys, because they expire quickly once their holders are stopped.
        let leases = read_leases(&source).await?;
        let StoreHandle(store) = atomix.get(PATH).await?;
        let import = command(&store, &BeginImport {}).await?;
        let mut target = Target { store, import, quota: self.quota, leases: BTreeSet::new() };
        for leases in leases.chunks(BATCH_KEYS) {
            target.send(leases.to_vec(), Vec::new()).await?;
        }
        let mut progress = Progress { all_keys, ..Progress::default() };
        report(progress);
        let mut request = RangeRequest { limit: 16, revision, ..all_from(b"\0") };
        while progress.keys < all_keys {
            let page = read_page(&source, request.clone()).await?;
            let last = page.kvs.last().ok_or_else(|| {
                ImportError::Source("the server returned fewer keys than it said it had".into())
            })?;
            let bytes: usize = page.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
            request.key = [&last.key[..], b"\0"].concat().into();
            request.limit = (PAGE_BYTES * page.kvs.len() / bytes.max(1))
                .clamp(1, PAGE_KEYS.min(4 * page.kvs.len())) as i64;
            progress.keys += page.kvs.len() as u64;
            progress.bytes += bytes as u64;
            target.add(page.kvs).await?;
            report(progress);
        }
        let (present, _) = count(&source).await?;
        if present != revision
            && !self.allows_changes
            && !only_leases_ended(&source, revision + 1, present).await.map_err(unreadable)?
        {
            return Err(ImportError::Changed { copied: revision, present });
        }
        let continues = command(&target.store, &FinishImport { import, revision: present }).await?;
        Ok(Imported {
            keys: all_keys,
            leases: target.leases.len() as u64,
            source_revision: revision,
            revision: continues,
            has_users,
        })
    }

    async fn connect(&self) -> Result<Client, ImportError> {
        let source = self.source.split(',').next().unwrap_or_default().trim().trim_end_matches('/');
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let url = match source.split_once("://") {
            None => format!("{scheme}://{source}"),
            Some((given, _)) if given == scheme => source.to_owned(),
            Some(("https", _)) => {
                return Err(ImportError::Settings(format!(
                    "{source} uses TLS, so you must also provide its CA certificate"
                )));
            }
            Some(_) => return Err(ImportError::Settings(format!("{source} must start with {scheme}://"))),
        };
        let unusable = |error| ImportError::Settings(format!("can't use {source}: {}", with_causes(&error)));
        let mut endpoint = Endpoint::from_shared(url)
            .map_err(unusable)?
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(ANSWER_TIMEOUT);
        if let Some(tls) = self.tls.clone() {
            endpoint = endpoint.tls_config(tls).map_err(unusable)?;
        }
        let channel = endpoint.connect().await;
        let client = Client::new(
            channel.map_err(|error| ImportError::Source(format!("{source}: {}", with_causes(&error))))?,
        );
        let Some(user) = self.user.clone() else { return Ok(client) };
        let AuthenticateResponse { token, .. } =
            client.call("/etcdserverpb.Auth/Authenticate", user).await.map_err(unreadable)?;
        Ok(client.with(
            "token",
            token.parse().map_err(|_| {
                ImportError::Source(
                    "the server returned a login token that isn't a valid header \
                    value"
                        .into(),
                )
            })?,
        ))
    }
}

impl fmt::Debug for Import {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Import").field("source", &self.source).finish_non_exhaustive()
    }
}
