//! Copies a running etcd into an empty key space.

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

/// Maximum number of keys in a page of the source. The first page is small, and the pages then grow while their values
/// are.
const PAGE_KEYS: usize = 8_192;
const PAGE_BYTES: usize = 16 << 20;
/// Maximum size of a page that the import accepts. A page is longer than planned if its values are larger
/// than those before.
const MAX_PAGE: usize = 2 * PAGE_BYTES;
/// Maximum number of keys and of bytes in one command, unless it has a single key.
const BATCH_KEYS: usize = 2_000;
const BATCH_BYTES: usize = 512 << 10;
/// Maximum wait for the connection to the source, and for each of its answers.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

/// The copy of an etcd into a cluster whose key space is empty.
///
/// It copies all keys at one revision, each with its revisions, version and lease. Each lease gets its whole
/// time again when the copy is complete. The history is not copied, so watchers read all keys again.
///
/// The gateways refuse clients until the copy is complete. After a failure, run the import again.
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

/// How far an [`Import`] is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// Keys that are copied.
    pub keys: u64,
    /// Keys of the source.
    pub all_keys: u64,
    /// Bytes of the copied keys and values.
    pub bytes: u64,
}

/// The result of an [`Import`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Imported {
    /// Number of keys.
    pub keys: u64,
    /// Number of leases.
    pub leases: u64,
    /// The revision of the source that was copied.
    pub source_revision: i64,
    /// The revision at which the key space continues. It is above all revisions of the source.
    pub revision: i64,
    /// Whether the source has users. They are not copied, and neither are their passwords and roles.
    pub has_users: bool,
}

/// Why an [`Import`] has failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The address or the certificates of the source can't be used.
    #[error("{0}")]
    Settings(String),
    /// The source can't be reached, or has refused.
    #[error("can't read from etcd: {0}")]
    Source(String),
    /// Clients have written to the source during the copy.
    #[error(
        "clients wrote to etcd during the import (its revision went from {copied} to {present}): stop \
         those clients, and import again"
    )]
    Changed {
        /// The revision that was copied.
        copied: i64,
        /// The source's revision at the end.
        present: i64,
    },
    /// The source has users, and this cluster would let each caller read and write the keys.
    #[error(
        "etcd protects its keys with users and passwords, but this cluster would serve them to any \
         client that can connect: before importing, add ACL rules for {PATH} with `atomix permit`"
    )]
    OpenCluster,
    /// The key space has refused the copy.
    #[error("{0}")]
    Refused(String),
    /// The cluster has failed to answer.
    #[error(transparent)]
    Cluster(#[from] atomix::Error),
}

impl Import {
    /// Returns an import from the etcd at `source`, which is `HOST:PORT` or a URL. Of a list, it uses the
    /// first.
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

    /// Connects to the source with TLS, and trusts these CA certificates in PEM.
    pub fn ca(mut self, pem: &[u8]) -> Self {
        self.tls = Some(self.tls.unwrap_or_default().ca_certificate(Certificate::from_pem(pem)));
        self
    }

    /// Shows this certificate to the source. Both arguments are in PEM.
    pub fn identity(mut self, certificate: &[u8], key: &[u8]) -> Self {
        self.tls = Some(self.tls.unwrap_or_default().identity(Identity::from_pem(certificate, key)));
        self
    }

    /// Authenticates as a user of the source, who must be allowed to read all keys.
    pub fn user(mut self, name: impl Into<String>, password: impl Into<String>) -> Self {
        self.user = Some(AuthenticateRequest { name: name.into(), password: password.into() });
        self
    }

    /// Sets the quota of the gateways, 2 GiB by default. A larger source is refused.
    pub fn quota(mut self, bytes: u64) -> Self {
        self.quota = bytes;
        self
    }

    /// Completes the copy also if clients have written to the source meanwhile. The copy lacks their writes.
    pub fn despite_changes(mut self) -> Self {
        self.allows_changes = true;
        self
    }

    /// Copies a source with users also into a cluster without rules, in which any caller can use the keys.
    pub fn despite_open_cluster(mut self) -> Self {
        self.allows_open_cluster = true;
        self
    }

    /// Copies the source. Calls `report` after each page. For values above 1 MiB, `atomix` needs
    /// [`COMMAND_BYTES`](crate::COMMAND_BYTES).
    ///
    /// # Errors
    /// If the source can't be read or has changed, the key space is not empty, or the cluster fails. Also if the
    /// source has users, and the cluster has no rules.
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
        // Without their holders, leases soon end. So they are read first.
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
                ImportError::Source("it returned fewer keys than it reported having".into())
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
            Some(_) => return Err(ImportError::Settings(format!("{source} must begin with {scheme}://"))),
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
                ImportError::Source("the login token that it returned isn't valid in a header".into())
            })?,
        ))
    }
}

impl fmt::Debug for Import {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Import").field("source", &self.source).finish_non_exhaustive()
    }
}
