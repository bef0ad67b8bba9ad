//! The forms in which a program names servers.

use std::net::SocketAddr;

use atomix_protocol::Address;

/// The servers of a cluster: one address, or a list of addresses.
///
/// One text may hold several addresses, separated by commas.
///
/// The compiler infers `A`. It is the type of a list's items, or [`OneAddress`].
///
/// ```
/// use atomix::{Address, IntoAddresses};
///
/// let configured = vec!["10.0.0.1:8701".to_string()];
/// let expected = [Address::from("10.0.0.1:8701")];
/// assert_eq!("10.0.0.1:8701".into_addresses(), expected);
/// assert_eq!(["10.0.0.1:8701"].into_addresses(), expected);
/// assert_eq!((&configured).into_addresses(), expected);
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` names no servers",
    label = "pass an address such as \"host:port\", or a list of them"
)]
pub trait IntoAddresses<A> {
    /// Returns the addresses, unchecked.
    fn into_addresses(self) -> Vec<Address>;
}

impl<A: Into<Address>, I: IntoIterator<Item = A>> IntoAddresses<A> for I {
    fn into_addresses(self) -> Vec<Address> {
        self.into_iter().map(Into::into).collect()
    }
}

/// Marks the implementations of [`IntoAddresses`] for a single address. A program never names it.
#[derive(Debug)]
pub enum OneAddress {}

macro_rules! one_address {
    ($($address:ty),*) => {$(
        impl IntoAddresses<OneAddress> for $address {
            fn into_addresses(self) -> Vec<Address> {
                vec![self.into()]
            }
        }
    )*};
}

one_address!(&str, String, &String, Address, &Address, SocketAddr);
