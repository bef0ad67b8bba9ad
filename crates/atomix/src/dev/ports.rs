//! The ports of a cluster's servers, and the file that keeps them.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::{fmt, fs, io};

use atomix_host::files::{self, Need};
use tokio::net::TcpSocket;

use crate::{DirectoryProblem, Error};

/// The file in the data directory that lists the ports of the servers.
const PORTS: &str = "ports";
/// Port of the first server on a network in memory.
const FIRST_IN_MEMORY: u16 = 8701;

/// The address of a server.
#[derive(Debug)]
pub(super) struct Port {
    pub(super) address: SocketAddr,
    /// A socket that is bound and does not listen. Linux gives its port to no other socket that asks for a
    /// free one.
    _reservation: Option<TcpSocket>,
}

/// Returns addresses for a network in memory, where all ports are free. Zero stands for any port.
pub(super) fn in_memory(ports: Vec<u16>) -> Vec<Port> {
    let chosen =
        ports.into_iter().zip(FIRST_IN_MEMORY..).map(|(port, free)| if port == 0 { free } else { port });
    chosen.map(|port| Port { address: (Ipv4Addr::LOCALHOST, port).into(), _reservation: None }).collect()
}

/// Reserves a port. Zero stands for a free one.
pub(super) fn reserve(port: u16) -> Result<Port, Error> {
    let wanted = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let reserved = TcpSocket::new_v4().and_then(|socket| {
        socket.set_reuseaddr(true)?;
        socket.bind(wanted)?;
        let address = socket.local_addr()?;
        // Other systems would not let the server listen beside this socket.
        let _reservation = cfg!(target_os = "linux").then_some(socket);
        Ok(Port { address, _reservation })
    });
    reserved.map_err(|error| Error::CannotListen { address: wanted.to_string(), reason: error.to_string() })
}

pub(super) fn stored_ports(directory: &Path) -> Result<Vec<u16>, Error> {
    let text = match fs::read_to_string(directory.join(PORTS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        text => text.map_err(|error| unusable(directory, error))?,
    };
    text.split_whitespace().map(|port| port.parse().map_err(|error| unusable(directory, error))).collect()
}

pub(super) fn store_ports(directory: &Path, ports: &[Port]) -> io::Result<()> {
    let ports: String = ports.iter().map(|port| format!("{}\n", port.address.port())).collect();
    fs::create_dir_all(directory)?;
    // A crash must not leave a part of the list: the next start would take it for a smaller cluster.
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

pub(super) fn unusable(directory: &Path, error: impl fmt::Display) -> Error {
    let cause = files::explain(&error, &directory.join(PORTS), Need::Read)
        .or_else(|| files::explain(&error, &directory.join(PORTS), Need::Replace));
    let reason =
        format!("its file `{PORTS}`: {error}{}", cause.map_or(String::new(), |cause| format!(": {cause}")));
    Error::DataDirectory { path: directory.into(), problem: DirectoryProblem::Unusable, reason }
}
