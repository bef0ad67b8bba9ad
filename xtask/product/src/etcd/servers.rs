//! Runs server processes with the etcd gateway enabled.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use atomix::tls::{Authority, Validity};
use atomix_cli::cluster::{Cluster, free_addresses, until};
use atomix_etcd::wire::client::Client;
use atomix_etcd::wire::messages::{Empty, RangeRequest, RangeResponse, StatusResponse};
use tokio::time::timeout;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use crate::task::Result;

pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(super) const PUT: &str = "/etcdserverpb.KV/Put";
pub(super) const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
pub(super) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(super) const COMPACT: &str = "/etcdserverpb.KV/Compact";
pub(super) const WATCH: &str = "/etcdserverpb.Watch/Watch";

const PATIENCE: Duration = Duration::from_secs(60);
const STATUS: Duration = Duration::from_millis(500);

pub(super) struct Servers {
    pub(super) cluster: Cluster,
    /// The address of each gateway.
    pub(super) addresses: Vec<String>,
    /// The words before each server's command line.
    prefixes: Vec<Vec<String>>,
    tls: Option<ClientTlsConfig>,
}

impl Servers {
    /// Prepares servers that have these further options.
    pub(super) fn new(executable: &Path, servers: usize, options: &[&str]) -> Result<Self> {
        let addresses = free_addresses(servers)?;
        let prefixes = addresses
            .iter()
            .map(|address| vec!["env".into(), format!("ATOMIX_ETCD_LISTEN={address}")])
            .collect();
        Ok(Servers {
            cluster: Cluster::prepare(executable, servers, options)?,
            addresses,
            prefixes,
            tls: None,
        })
    }

    /// Gives the servers certificates in `folder`. Returns the files of a client: CA, certificate and key.
    pub(super) fn use_tls(&mut self, folder: &Path) -> Result<[PathBuf; 3]> {
        let write = |name: String, pem: &str| fs::write(folder.join(&name), pem).map(|()| folder.join(name));
        let authority = Authority::new("etcd", Validity::days(1))?;
        let ca = write("ca.pem".into(), authority.certificate_pem())?;
        for (server, address) in self.cluster.addresses().iter().enumerate() {
            let issued = authority.server(&[address], Validity::days(1))?;
            let certificate = write(format!("{server}.pem"), issued.certificate_pem())?;
            let key = write(format!("{server}.key"), issued.key_pem())?;
            let files = [("CA", &ca), ("CERT", &certificate), ("KEY", &key)];
            self.prefixes[server]
                .extend(files.map(|(name, file)| format!("ATOMIX_TLS_{name}={}", file.display())));
        }
        let client = authority.client("operator", Validity::days(1))?;
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authority.certificate_pem()));
        self.tls = Some(tls.identity(Identity::from_pem(client.certificate_pem(), client.key_pem())));
        Ok([
            ca,
            write("client.pem".into(), client.certificate_pem())?,
            write("client.key".into(), client.key_pem())?,
        ])
    }

    /// Ends a server that allocates more than so many bytes.
    pub(super) fn cap_memory(&mut self, bytes: u64) {
        self.prefixes
            .iter_mut()
            .for_each(|prefix| prefix.extend(["prlimit".into(), format!("--data={bytes}")]));
    }

    pub(super) fn start(&mut self, server: usize) -> Result<()> {
        let prefix = Vec::from_iter(self.prefixes[server].iter().map(String::as_str));
        Ok(self.cluster.start_server_under(server, &prefix)?)
    }

    /// Starts the servers that don't run, and waits until all answer linearizable reads.
    pub(super) async fn start_all(&mut self) -> Result<()> {
        for server in 0..self.addresses.len() {
            if self.cluster.pid(server).is_none() {
                self.start(server)?;
            }
        }
        for server in 0..self.addresses.len() {
            wait_for(&self.client(server)?).await?;
        }
        Ok(())
    }

    /// Returns a client with a connection of its own.
    pub(super) fn client(&self, server: usize) -> Result<Client> {
        client(&self.addresses[server], self.tls.clone())
    }

    pub(super) async fn status(&self, server: usize) -> Option<StatusResponse> {
        let client = self.client(server).ok()?;
        timeout(STATUS, client.call("/etcdserverpb.Maintenance/Status", Empty {})).await.ok()?.ok()
    }

    pub(super) async fn leader(&self) -> Result<usize> {
        let find = async || {
            for server in 0..self.addresses.len() {
                let status = self.status(server).await;
                if status.is_some_and(|status| {
                    status.header.is_some_and(|header| header.member_id == status.leader)
                }) {
                    return Some(server);
                }
            }
            None
        };
        Ok(until("a leader", PATIENCE, find).await?)
    }
}

/// Returns a client that connects at its first call, and again after a failure.
pub(super) fn client(address: &str, tls: Option<ClientTlsConfig>) -> Result<Client> {
    let endpoint = match tls {
        Some(tls) => Endpoint::from_shared(format!("https://{address}"))?.tls_config(tls)?,
        None => Endpoint::from_shared(format!("http://{address}"))?,
    };
    Ok(Client::new(endpoint.connect_lazy()))
}

/// Waits until a server answers a linearizable read. Returns its revision.
pub(super) async fn wait_for(client: &Client) -> Result<i64> {
    let read = async || {
        let request = RangeRequest { key: "a".into(), ..RangeRequest::default() };
        Some(client.call::<RangeResponse>(RANGE, request).await.ok()?.header?.revision)
    };
    Ok(until("an answer to a read", PATIENCE, read).await?)
}
