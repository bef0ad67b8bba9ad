//! A resource with its type erased, as the registry stores it.

use std::any::Any;
use std::io::{self, Write};
use std::sync::Arc;

use atomix_protocol::access::Right;
use atomix_session::{RestoreError, Slice};
use bytes::Bytes;

use crate::context::{CommandContext, Context, QueryContext};
use crate::encoding::Encoding;
use crate::operation::{Operations, Reply};
use crate::resource::{BadConfiguration, Deletion, Resource, encoding_of};
use crate::snapshot;
use crate::stopped::{Notification, is_guarded};

/// A resource of any kind. Snapshots that are still being written share it.
pub(crate) type AnyMachine = Arc<dyn Machine>;

/// The methods of [`Resource`] that the registry calls, without type parameters.
pub(crate) trait Machine: Any + Send + Sync {
    fn command(&mut self, cx: &mut CommandContext<'_>, number: u16, body: &Bytes) -> Reply;
    fn query(&self, cx: &QueryContext, number: u16, body: &Bytes) -> Reply;
    fn notify(&mut self, cx: &mut Context<'_>, notification: Notification) -> Slice;
    fn delete(&mut self, cx: &mut Context<'_>, force: bool) -> Deletion;
    fn is_idle(&self) -> bool;
    fn version(&self) -> u16;
    fn encoding(&self) -> Encoding;
    fn write(&self, out: &mut dyn Write) -> io::Result<()>;
    fn copied(&self) -> AnyMachine;
}

impl<R: Resource> Machine for R {
    fn command(&mut self, cx: &mut CommandContext<'_>, number: u16, body: &Bytes) -> Reply {
        R::Operations::apply(self, cx, number, body)
    }

    fn query(&self, cx: &QueryContext, number: u16, body: &Bytes) -> Reply {
        R::Operations::answer(self, cx, number, body)
    }

    fn notify(&mut self, cx: &mut Context<'_>, notification: Notification) -> Slice {
        match notification {
            Notification::Timer(timer) => self.timer_fired(cx, timer),
            Notification::End(session) => return self.session_ended(cx, session),
        }
        Slice::Done
    }

    fn delete(&mut self, cx: &mut Context<'_>, force: bool) -> Deletion {
        self.deletion_asked(cx, force)
    }

    fn is_idle(&self) -> bool {
        Resource::is_idle(self)
    }

    fn version(&self) -> u16 {
        R::VERSION
    }

    fn encoding(&self) -> Encoding {
        encoding_of::<R>()
    }

    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        snapshot::write_state(encoding_of::<R>(), self, out)
    }

    fn copied(&self) -> AnyMachine {
        Arc::new(self.clone())
    }
}

/// Returns the resource for a change. If a snapshot still shares the resource, this makes a copy first.
pub(crate) fn unshared(machine: &mut AnyMachine) -> &mut dyn Machine {
    if Arc::get_mut(machine).is_none() {
        *machine = machine.copied();
    }
    Arc::get_mut(machine).expect("a copy that was just made is not shared")
}

/// A registered kind of resource.
#[derive(Clone, Copy)]
pub(crate) struct Kind {
    pub(crate) name: &'static str,
    pub(crate) level: u16,
    /// Revision of the kind's code, if a panic stops only the resource.
    pub(crate) revision: Option<u16>,
    /// Number of the operation that closes an instance.
    pub(crate) close: Option<u16>,
    pub(crate) right: Right,
    for_readers: &'static [u16],
    pub(crate) is_removed_unused: bool,
    /// Whether the client that creates a resource has a configuration to choose.
    pub(crate) has_settings: bool,
    pub(crate) confirms_delivery: bool,
    pub(crate) create: fn(&Bytes) -> Result<AnyMachine, BadConfiguration>,
    pub(crate) restore: fn(u16, &Bytes) -> Result<AnyMachine, RestoreError>,
}

impl Kind {
    /// Returns whether a command needs only the right to read.
    pub(crate) fn is_for_readers(&self, number: u16) -> bool {
        self.close == Some(number) || self.for_readers.contains(&number)
    }

    pub(crate) fn of<R: Resource>() -> Self {
        // A kind without operations has level 1, because kinds of level 0 can't be opened.
        let level = R::Operations::LEVEL.max(1);
        let revision = is_guarded(R::KIND).then_some(R::REVISION);
        let (close, create, restore) = (R::Operations::CLOSE, create::<R>, restore::<R>);
        let (right, for_readers, is_removed_unused) =
            (R::RIGHT, R::COMMANDS_OF_READERS, R::IS_REMOVED_UNUSED);
        Kind {
            name: R::KIND,
            level,
            revision,
            close,
            right,
            for_readers,
            is_removed_unused,
            has_settings: size_of::<R::Configuration>() > 0,
            confirms_delivery: R::CONFIRMS_DELIVERY,
            create,
            restore,
        }
    }
}

fn create<R: Resource>(configuration: &Bytes) -> Result<AnyMachine, BadConfiguration> {
    let configuration = if configuration.is_empty() {
        R::Configuration::default()
    } else {
        encoding_of::<R>().decode_from_client(configuration).map_err(|_| BadConfiguration)?
    };
    Ok(Arc::new(R::create(configuration)?))
}

fn restore<R: Resource>(version: u16, state: &Bytes) -> Result<AnyMachine, RestoreError> {
    Ok(Arc::new(R::restore(version, state)?))
}
