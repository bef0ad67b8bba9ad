//! Choosing and reserving the ports of an in-process cluster, and recording them in its data directory.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::{fs, io};

use atomix_host::files::{self, Need};
use tokio::net::TcpSocket;

use crate::{DirectoryProblem, Error};

/// The file in the data directory that lists the ports of the servers.
const PORTS: &str = "ports";
/// The default port of the first server on an in-memory network.
const FIRST_IN_MEMORY: u16 = 8701;

/// The address of a server.
#[derive(Debug)]
pub(super) struct Port {
    pub(super) address: SocketAddr,
    /// A socket that is bound to the port but doesn't listen. While this socket exists, Linux won't assign
    /// the port to another socket that asks for any free port.
    _reservation: Option<TcpSocket>,
}

/// Returns addresses for an in-memory network, where ports don't need to be reserved. Each zero in `ports` is
/// replaced with a default port.
pub(super) fn in_memory(ports: Vec<u16>) -> Vec<Port> {
    let chosen =
        ports.into_iter().zip(FIRST_IN_MEMORY..).map(|(port, free)| if port == 0 { free } else { port });
    chosen.map(|port| Port { address: (Ipv4Addr::LOCALHOST, port).into(), _reservation: None }).collect()
}

/// Reserves `port` on the loopback interface, or any free port if `port` is zero.
pub(super) fn reserve(port: u16) -> Result<Port, Error> {
    let wanted = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let reserved = TcpSocket::new_v4().and_then(|socket| {
        socket.set_reuseaddr(true)?;
        socket.bind(wanted)?;
        let address = socket.local_addr()?;
        // On other operating systems, keeping this socket would prevent the server from listening on the
        // port.
        let _reservation = cfg!(target_os = "linux").then_some(socket);
        Ok(Port { address, _reservation })
    });
    reserved.map_err(|error| Error::CannotListen { address: wanted.to_string(), reason: error.to_string() })
}

pub(super) fn stored_ports(directory: &Path) -> Result<Vec<u16>, Error> {
    let text = match fs::read_to_string(directory.join(PORTS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        text => text.map_err(|error| unusable(directory, &error))?,
    };
    let invalid = |error: std::num::ParseIntError| unusable(directory, &io::Error::other(error));
    text.split_whitespace().map(|port| port.parse().map_err(invalid)).collect()
}

pub(super) fn store_ports(directory: &Path, ports: &[Port]) -> io::Result<()> {
    let ports: String = ports.iter().map(|port| format!("{}\n", port.address.port())).collect();
    fs::create_dir_all(directory)?;
    // Replace the file atomically. If a crash left a partial list, the next start would mistake it for a
    // smaller cluster.
    let path = files::follow_links(&directory.join(PORTS))?;
    let draft = path.with_added_extension("new");
    fs::write(&draft, ports)?;
    let written = fs::File::open(&draft)?;
    if let Some(loss) = files::inherit(&written, &path)? {
        tracing::warn!("{loss}");
    }
    written.sync_all()?;
    fs::rename(&draft, &path)?;
    fs::File::open(path.with_file_name("."))?.sync_all()
}

pub(super) fn unusable(directory: &Path, error: &io::Error) -> Error {
    let cause = files::explain(error, &directory.join(PORTS), Need::Read)
        .or_else(|| files::explain(error, &directory.join(PORTS), Need::Replace));
    let reason =
        format!("its file `{PORTS}`: {error}{}", cause.map_or(String::new(), |cause| format!(": {cause}")));
    Error::DataDirectory { path: directory.into(), problem: DirectoryProblem::Unusable, reason }
}
