//! Parsing of server lists in configuration files and arguments.

use atomix_protocol::Address;
use atomix_protocol::text::brief;

use crate::Error;

/// Parses a list of servers, for example from a configuration file.
///
/// Each text holds any number of addresses `host:port`, separated by commas, semicolons or spaces. Empty
/// items and repeated addresses are dropped. [`Atomix::connect`](crate::Atomix::connect) and
/// [`ReplicaBuilder`](crate::ReplicaBuilder) parse their lists in the same way.
///
/// ```
/// use atomix::parse_addresses;
///
/// let servers = parse_addresses(["10.0.0.1:8701, 10.0.0.2:8701,"])?;
/// assert_eq!(servers, ["10.0.0.1:8701", "10.0.0.2:8701"].map(Into::into));
/// # Ok::<(), atomix::Error>(())
/// ```
///
/// # Errors
/// [`Error::Settings`] names the first item that is no address, and suggests a correction.
pub fn parse_addresses<A: AsRef<str>>(written: impl IntoIterator<Item = A>) -> Result<Vec<Address>, Error> {
    let written: Vec<A> = written.into_iter().collect();
    let addresses = atomix_transport_tcp::addresses(&written);
    let addresses = addresses.map_err(|error| Error::Settings(brief(error)))?;
    Ok(addresses.into_iter().map(Address).collect())
}
