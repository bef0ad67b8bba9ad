//! The `IntoAddresses` trait, which lets an application pass server addresses in several forms.

use std::net::SocketAddr;

use atomix_protocol::Address;

/// A value that can be converted to a list of server addresses.
///
/// You can pass either a single address or a list of addresses wherever this trait is expected. A single
/// string can also contain several addresses, separated by commas.
///
/// You don't need to specify `A`, because the compiler infers it. It is the item type for a list, and
/// [`OneAddress`] for a single address.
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
    message = "`{Self}` can't be used as a list of server addresses",
    label = "pass an address such as \"host:port\", or a list of them"
)]
pub trait IntoAddresses<A> {
    /// Converts this value to a list of addresses, without validating them.
    fn into_addresses(self) -> Vec<Address>;
}

impl<A: Into<Address>, I: IntoIterator<Item = A>> IntoAddresses<A> for I {
    fn into_addresses(self) -> Vec<Address> {
        self.into_iter().map(Into::into).collect()
    }
}

/// A marker type for the [`IntoAddresses`] implementations that take a single address. You never need to use
/// it directly.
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
