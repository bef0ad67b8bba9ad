//! Keeps a server from listening on a network address without TLS, unless its operator asked for that.

use atomix_protocol::Address;
use atomix_transport::Listener;
use tracing::warn;

use crate::{ServerError, ServerOptions};

/// The way in which a server is configured, which determines the names that an error uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfiguredBy {
    /// The methods of a builder.
    Builder,
    /// Flags, environment variables or a configuration file.
    Settings,
}

impl ConfiguredBy {
    /// Returns the error message for a server that would listen on `address` without TLS.
    ///
    /// A server that isn't known to belong to a cluster may still be about to join one, as in a rollout onto
    /// empty disks. Its message therefore mentions existing clusters too.
    #[must_use]
    pub fn exposure_error(self, address: &str, has_cluster: bool) -> String {
        let (secure, insecure) = match self {
            ConfiguredBy::Builder => (
                "enable the `certificates` feature, and call \
                 `.tls(TlsFiles::new(\"ca/ca.pem\").ca_key(\"ca/ca.key\"))` on the builder",
                "call `.insecure()` on the builder",
            ),
            ConfiguredBy::Settings => (
                "and set `tls-ca-key` (ATOMIX_TLS_CA_KEY=ca/ca.key)",
                "set `insecure` (ATOMIX_INSECURE=true)",
            ),
        };
        let problem = format!(
            "{address} has no TLS, so any process that can reach it could read, change and delete all data"
        );
        let switching = "Switching a cluster to TLS means stopping all of its servers, and restoring a \
            backup if their disks are ephemeral. Don't switch one server at a time, because the cluster \
            would lose its majority";
        if has_cluster {
            format!("{problem}. To keep this cluster running as it is, {insecure}. {switching}")
        } else {
            format!(
                "{problem}. To secure a new cluster, run `atomix cert init NAME --dir ca` once, copy \
                 ca/ca.pem and ca/ca.key to every server, {secure}. To run without TLS, or to join a cluster \
                 that does, {insecure}. {switching}"
            )
        }
    }
}

/// Fails if other machines could connect to `listener` without authenticating, unless the options allow that.
pub(crate) fn check(
    listener: &dyn Listener,
    address: &Address,
    options: &ServerOptions,
    has_data: bool,
) -> Result<(), ServerError> {
    // A custom transport may not know whether its listener is exposed. Trust it, unless the options require
    // authentication.
    if !listener.is_exposed().unwrap_or(options.require_auth) {
        return Ok(());
    }
    if options.insecure {
        warn!(
            "this server listens on {address} without TLS, so any process that can reach it can read, change \
             and delete all data: set up TLS, or listen only on loopback"
        );
        return Ok(());
    }
    let has_cluster = has_data || options.expects_cluster || !options.join.is_empty();
    Err(ServerError::Settings(if options.require_auth {
        format!(
            "authentication is required, but {address} has no TLS: set up TLS, or listen only on loopback"
        )
    } else {
        options.configured_by.exposure_error(address.as_str(), has_cluster)
    }))
}
