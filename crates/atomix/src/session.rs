//! How a client reaches the cluster, and the state of its session.
//!
//! The [front page](crate#sessions) explains sessions, and [`AtomixBuilder`](crate::AtomixBuilder) has their
//! settings.
//!
//! | to | use |
//! |---|---|
//! | name the servers | [`IntoAddresses`], [`Address`] |
//! | authenticate a client | [`AccessToken`], [`Credentials`] |
//! | see whether the client is connected | [`ClientState`], from [`Atomix::states`](crate::Atomix::states) |
//! | learn why a session has ended | [`SessionEnd`], from [`Atomix::session_end`](crate::Atomix::session_end) |
//! | learn why a call or a client was refused | [`NotDone`], [`Denial`], [`MissingRight`] |

pub use atomix_client::{AccessToken, Denial, DifferentClusters};
pub use atomix_protocol::missing_right::MissingRight;
pub use atomix_protocol::{Address, ClientId, SessionId};
pub use atomix_session::{ClientState, NotDone, Session, SessionEnd, SessionState};

#[cfg(feature = "tcp")]
pub use crate::addresses::parse_addresses;
pub use crate::credentials::Credentials;
pub use crate::servers::{IntoAddresses, OneAddress};
