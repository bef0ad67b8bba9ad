//! Parsing of server lists in configuration files and arguments.

use atomix_protocol::Address;
use atomix_protocol::text::brief;

use crate::Error;

/// Parses a list of server addresses, such as one from a configuration file.
///
/// Each string can contain any number of `host:port` addresses, separated by commas, semicolons or spaces.
/// Empty items and duplicates are ignored. [`Atomix::connect`](crate::Atomix::connect) and
/// [`ReplicaBuilder`](crate::ReplicaBuilder) parse their server lists in the same way.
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
/// Returns [`Error::Settings`] if an item isn't a valid address. The message identifies the first such item
/// and suggests a correction.
pub fn parse_addresses<A: AsRef<str>>(written: impl IntoIterator<Item = A>) -> Result<Vec<Address>, Error> {
    let written: Vec<A> = written.into_iter().collect();
    let addresses = atomix_transport_tcp::addresses(&written);
    let addresses = addresses.map_err(|error| Error::Settings(brief(error)))?;
    Ok(addresses.into_iter().map(Address).collect())
}
