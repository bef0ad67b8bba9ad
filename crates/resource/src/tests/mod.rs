//! Tests of the registry and the handle, with a resource that uses most of their features.

mod decoding;
mod handles;
mod idempotency;
mod numbered_writes;
mod opening;
mod permissions;
mod rights;
mod session_end;
mod snapshots;
mod support;
mod timers;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::envelope::{self, Envelope, OpenReply, OpenResource};
use atomix_protocol::{ClusterTime, Index, InstanceId, Sequence, SessionId, codec, limits};
use atomix_session::{
    Context as EntryContext, Levels, NotDone, Published, QueryContext as EntryQueryContext, RestoreError,
    StateMachine, Timers,
};
use atomix_testkit::loopback::{Loopback, ready};
use proptest::prelude::*;
use rand::Rng;
use serde::{Deserialize, Serialize};

use self::support::*;
use crate::*;
