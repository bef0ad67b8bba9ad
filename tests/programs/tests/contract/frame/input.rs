//! Supplies the arguments for a row. Each test chooses the arguments that it needs, such as very large values
//! or values that panic.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use atomix::{Atomix, DistributedLock, LockGuard};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::runtime::{self, Handle};
use tokio::sync::OnceCell;

use super::Step;

/// An argument that a line varies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Argument {
    Key,
    Old,
    Value,
    Time,
}

/// Gives a row its arguments, and records which ones it takes. So no table has to list the lines that apply
/// to a row.
#[derive(Clone)]
pub(crate) struct Input {
    /// The client that has opened the handle.
    pub(crate) atomix: Atomix,
    /// A path that only this row uses.
    pub(crate) path: String,
    /// Number of the call, from 1. It tells the values of two calls apart.
    pub(crate) number: u64,
    /// The duration of [`Input::time`].
    pub(crate) duration: Duration,
    /// An argument that is not small, with its bytes.
    pub(crate) large: Option<(Argument, usize)>,
    taken: Rc<RefCell<Vec<Argument>>>,
    /// The lock of [`Input::guard`]. It stays open, because a fenced resource remembers a token of each lock.
    fence: Rc<OnceCell<DistributedLock>>,
}

impl Input {
    pub(super) fn new(atomix: Atomix, path: String) -> Self {
        Input {
            atomix,
            path,
            number: 1,
            duration: Duration::from_secs(3_600),
            large: None,
            taken: Rc::default(),
            fence: Rc::default(),
        }
    }

    /// Returns the key that the table's reset has stored.
    pub(crate) fn key(&self) -> Item {
        self.item(Argument::Key, 0)
    }

    /// Returns a key that the table's reset has not stored.
    pub(crate) fn new_key(&self) -> Item {
        self.item(Argument::Key, self.number)
    }

    /// Returns the value that the table's reset has stored.
    pub(crate) fn old(&self) -> Item {
        self.item(Argument::Old, 0)
    }

    /// Returns a new value.
    pub(crate) fn value(&self) -> Item {
        self.item(Argument::Value, self.number)
    }

    /// Returns a duration that does not pass during the test.
    pub(crate) fn time(&self) -> Duration {
        self.take(Argument::Time);
        self.duration
    }

    /// Takes a lock, for the fenced form of a handle.
    pub(crate) async fn guard(&self) -> Step<LockGuard> {
        let path = format!("{}-fence", self.path);
        Ok(self.fence.get_or_try_init(|| self.atomix.lock(&path)).await?.lock().await?)
    }

    /// Returns the arguments that were taken since the last call of this method.
    pub(crate) fn taken(&self) -> Vec<Argument> {
        self.taken.take()
    }

    fn take(&self, argument: Argument) {
        let mut taken = self.taken.borrow_mut();
        if !taken.contains(&argument) {
            taken.push(argument);
        }
    }

    fn item(&self, argument: Argument, number: u64) -> Item {
        self.take(argument);
        let Item(mut text) = Item::from(number);
        if let Some((_, bytes)) = self.large.filter(|(large, _)| *large == argument) {
            text += &" ".repeat(bytes - text.len());
        }
        Item(text)
    }
}

/// The program's type of keys, values, messages and tasks: a number with padding. Its serde code is
/// [`user_code`].
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Item(String);

impl Item {
    const DIGITS: usize = 6;

    pub(crate) fn number(&self) -> u64 {
        self.0[..Self::DIGITS].parse().expect("an item begins with its number")
    }
}

impl From<u64> for Item {
    fn from(number: u64) -> Self {
        Item(format!("{number:0digits$}", digits = Self::DIGITS))
    }
}

impl Default for Item {
    fn default() -> Self {
        Item::from(0)
    }
}

impl fmt::Debug for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "item {} of {} bytes", self.number(), self.0.len())
    }
}

impl Serialize for Item {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        user_code("`Serialize`");
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Item {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        user_code("`Deserialize`");
        String::deserialize(deserializer).map(Item)
    }
}

/// Lets the program's code panic once.
#[derive(Clone, Copy)]
pub(crate) enum Trap {
    Off,
    /// Lets this many calls of [`user_code`] pass on the program's runtime. The servers share the thread, and
    /// are spared.
    Set {
        passing: usize,
        runtime: runtime::Id,
    },
    /// This code has panicked.
    Sprung(&'static str),
}

thread_local! {
    static TRAP: Cell<Trap> = const { Cell::new(Trap::Off) };
}

impl Trap {
    /// Message of the panic.
    pub(super) const MESSAGE: &str = "the program's code panics on purpose";

    pub(crate) fn set(passing: usize) {
        TRAP.set(Trap::Set { passing, runtime: Handle::current().id() });
    }

    /// Removes the trap. Returns the code that has panicked.
    pub(crate) fn remove() -> Option<&'static str> {
        match TRAP.replace(Trap::Off) {
            Trap::Sprung(code) => Some(code),
            Trap::Off | Trap::Set { .. } => None,
        }
    }
}

/// Marks code of the program that the library calls. Put it into each closure and future that a row passes.
pub(crate) fn user_code(code: &'static str) {
    let Trap::Set { passing, runtime } = TRAP.get() else { return };
    if Handle::try_current().is_ok_and(|current| current.id() == runtime) {
        let Some(passing) = passing.checked_sub(1) else {
            TRAP.set(Trap::Sprung(code));
            std::panic::panic_any(Trap::MESSAGE);
        };
        TRAP.set(Trap::Set { passing, runtime });
    }
}
