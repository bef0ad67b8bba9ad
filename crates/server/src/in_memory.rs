//! Detects a server that other machines can reach, but whose data directory is kept in memory.

use std::net::ToSocketAddrs;

use atomix_host::files::memory_file_system;
use atomix_transport::Listener;

use crate::worker::run_once;
use crate::{ServerError, ServerOptions};

/// Describes the data directory if it is in memory and `listener` has a network address.
pub(crate) fn describe(
    options: &ServerOptions,
    listener: &dyn Listener,
) -> impl Future<Output = Result<Option<String>, ServerError>> + use<> {
    let (host, path) = (options.host.clone(), options.data_dir.clone());
    let is_exposed = listener.is_exposed() == Some(true);
    // A listener with TLS never counts as exposed, so only its address shows who can reach it.
    let secure_address = listener.authenticated_name().map(|_| listener.address());
    async move {
        let Some(path) = path.filter(|_| is_exposed || secure_address.is_some()) else { return Ok(None) };
        let inspect = move || {
            let file_system = memory_file_system(&path)?;
            (is_exposed || secure_address.is_some_and(|address| is_network_address(&address))).then(|| {
                let path = path.display().to_string();
                format!("the data directory {} is on a {file_system} file system", path.escape_debug())
            })
        };
        run_once(&host, "atomix-start", inspect).await
    }
}

fn is_network_address(address: &str) -> bool {
    address.to_socket_addrs().is_ok_and(|mut all| all.any(|it| !it.ip().to_canonical().is_loopback()))
}
