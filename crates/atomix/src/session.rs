//! Types for connecting a client to the cluster and for monitoring its session.
//!
//! The [crate documentation](crate#sessions) explains sessions, and you configure them with
//! [`AtomixBuilder`](crate::AtomixBuilder).
//!
//! | Task | Types |
//! |---|---|
//! | Specify the servers | [`IntoAddresses`], [`Address`] |
//! | Authenticate a client | [`AccessToken`], [`Credentials`] |
//! | Check whether the client is connected | [`ClientState`], from [`Atomix::states`](crate::Atomix::states) |
//! | Find out why a session ended | [`SessionEnd`], from [`Atomix::session_end`](crate::Atomix::session_end) |
//! | Find out why a call or a client was rejected | [`NotDone`], [`Denial`], [`MissingRight`] |

pub use atomix_client::{AccessToken, Denial, DifferentClusters};
pub use atomix_protocol::missing_right::MissingRight;
pub use atomix_protocol::{Address, ClientId, SessionId};
pub use atomix_session::{ClientState, NotDone, Session, SessionEnd, SessionState};

#[cfg(feature = "tcp")]
pub use crate::addresses::parse_addresses;
pub use crate::credentials::Credentials;
pub use crate::servers::{IntoAddresses, OneAddress};
