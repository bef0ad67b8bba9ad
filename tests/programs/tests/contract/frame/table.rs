//! Defines a handle's *table*, which says how to open and observe the handle, and has one row for each
//! method.

use std::any::Any;
use std::cell::Cell;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::ops::Deref;
use std::pin::Pin;
use std::rc::Rc;

use super::Input;

/// The result of calls. The errors of all handles must convert to this one.
pub(crate) type Step<T = ()> = Result<T, atomix::Error>;
pub(crate) type Pending<T = ()> = Pin<Box<dyn Future<Output = Step<T>>>>;
/// Code of a table, without the type of its handle.
pub(super) type Hook<T = ()> = Rc<dyn Fn(Vec<Rc<dyn Any>>, Input) -> Pending<T>>;
/// Code of a row. All rows of a table have this one type, so the code around them is compiled only once.
type RowCode<H> = for<'a> fn(&'a Handles<H>, &'a Input) -> Pin<Box<dyn Future<Output = Step> + 'a>>;

/// Adds the rows to a [`TableOf`], and returns the [`Table`]. A row has a [`Kind`], the name of a method, and
/// code that calls the method.
macro_rules! rows {
    ($table:expr, |$handle:ident, $input:ident| { $($type:ident { $($kind:ident $method:ident: $code:expr;)* })* }) => {
        $table$($(.$kind(concat!(stringify!($type), "::", stringify!($method)), |$handle, $input| Box::pin(async move {
            let _ = ($handle, $input);
            let _result = $code;
            Ok(())
        })))*)*.into_table()
    };
}

/// What the lines may expect of a row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The row succeeds.
    Calls,
    /// The row succeeds. Its last call, and no other, changes the [contents](TableOf::contents).
    Writes,
    /// The row waits for something that never comes.
    Waits,
}

#[derive(Clone)]
pub(crate) struct Row {
    /// The method, as `Type::method`.
    pub(crate) method: &'static str,
    pub(crate) kind: Kind,
    pub(super) code: Hook,
}

impl Row {
    pub(crate) fn name(&self) -> String {
        match self.kind {
            Kind::Waits => format!("{} (waiting)", self.method),
            Kind::Calls | Kind::Writes => self.method.into(),
        }
    }
}

/// A table as the lines see it. [`TableOf`] explains the fields.
pub(crate) struct Table {
    pub(crate) rows: Vec<Row>,
    pub(crate) key_limit: usize,
    pub(crate) value_limit: usize,
    pub(crate) is_alone: bool,
    pub(super) open: Rc<dyn Fn(Input) -> Pending<Rc<dyn Any>>>,
    pub(super) beside: Option<Hook<Rc<dyn Any>>>,
    pub(super) reset: Option<Hook>,
    pub(super) contents: Option<Hook<String>>,
    pub(super) claims: Option<Hook<u64>>,
    pub(super) reader: Option<Hook>,
    pub(super) order: Option<Hook<Vec<u64>>>,
}

impl Table {
    /// Returns whether the table can tell the order of a burst of calls.
    pub(crate) fn has_order(&self) -> bool {
        self.order.is_some()
    }

    /// Returns the type of the first row.
    pub(crate) fn name(&self) -> &'static str {
        self.rows[0].method.split("::").next().unwrap_or_default()
    }
}

/// The handle that a row gets. If a line has opened several, each use takes the next one.
pub(crate) struct Handles<H> {
    all: Vec<Rc<H>>,
    uses: Cell<usize>,
}

impl<H: 'static> Handles<H> {
    fn new(handles: Vec<Rc<dyn Any>>) -> Self {
        let mut all = Vec::with_capacity(handles.len());
        for handle in handles {
            all.push(handle.downcast().expect("the table has opened it"));
        }
        Handles { all, uses: Cell::new(0) }
    }
}

impl<H> Deref for Handles<H> {
    type Target = H;

    fn deref(&self) -> &H {
        &self.all[self.uses.replace(self.uses.get() + 1) % self.all.len()]
    }
}

/// Builds the table of a handle. Only [`TableOf::new`] and the [`rows`] are required.
pub(crate) struct TableOf<H>(Table, PhantomData<H>);

impl<H: 'static> TableOf<H> {
    /// Begins a table whose handle `open` opens at [`Input::path`].
    pub(crate) fn new(open: impl AsyncFn(&Input) -> Step<H> + 'static) -> Self {
        let open = Rc::new(open);
        let open = move |input| -> Pending<Rc<dyn Any>> {
            let open = open.clone();
            Box::pin(async move { Ok(Rc::new(open(&input).await?) as Rc<dyn Any>) })
        };
        let table = Table {
            rows: Vec::new(),
            key_limit: 256 << 10,
            value_limit: 1 << 20,
            is_alone: false,
            open: Rc::new(open),
            beside: None,
            reset: None,
            contents: None,
            claims: None,
            reader: None,
            order: None,
        };
        TableOf(table, PhantomData)
    }

    /// Starts what the rows need beside them, such as a worker. The result lives as long as the handle.
    pub(crate) fn beside<T: 'static>(
        mut self,
        start: impl AsyncFn(&Handles<H>, &Input) -> Step<T> + 'static,
    ) -> Self {
        self.0.beside = Some(hook(start, |kept| Rc::new(kept) as Rc<dyn Any>));
        self
    }

    /// Puts the resource into the state that each row begins with. It stores [`Input::old`], under
    /// [`Input::key`] if it has keys.
    pub(crate) fn reset<T: 'static>(
        mut self,
        reset: impl AsyncFn(&Handles<H>, &Input) -> Step<T> + 'static,
    ) -> Self {
        self.0.reset = Some(hook(reset, drop));
        self
    }

    /// Reads what the resource stores.
    pub(crate) fn contents<T: Debug + 'static>(
        mut self,
        read: impl AsyncFn(&Handles<H>, &Input) -> Step<T> + 'static,
    ) -> Self {
        self.0.contents = Some(hook(read, |contents| format!("{contents:?}")));
        self
    }

    /// Counts the grants, requests and subscriptions that the server has. Between two calls there must be
    /// none.
    pub(crate) fn claims(mut self, count: impl AsyncFn(&Handles<H>, &Input) -> Step<u64> + 'static) -> Self {
        self.0.claims = Some(hook(count, |count| count));
        self
    }

    /// Watches the resource, and reads the stream until it fails.
    pub(crate) fn reader(mut self, read: impl AsyncFn(&Handles<H>, &Input) -> Step + 'static) -> Self {
        self.0.reader = Some(hook(read, drop));
        self
    }

    /// Makes a [`burst`](super::burst) of one call. Returns for each call a number that grows in the order of
    /// the effects.
    pub(crate) fn order(
        mut self,
        burst: impl AsyncFn(&Handles<H>, &Input) -> Step<Vec<u64>> + 'static,
    ) -> Self {
        self.0.order = Some(hook(burst, |order| order));
        self
    }

    /// Sets the documented limit of a value in bytes. The default is 1 MiB.
    pub(crate) fn value_limit(mut self, bytes: usize) -> Self {
        self.0.value_limit = bytes;
        self
    }

    /// Keeps the rows of other tables away while these run, because they change the whole cluster.
    pub(crate) fn alone(mut self) -> Self {
        self.0.is_alone = true;
        self
    }

    pub(crate) fn calls(self, method: &'static str, code: RowCode<H>) -> Self {
        self.row(method, Kind::Calls, code)
    }

    pub(crate) fn writes(self, method: &'static str, code: RowCode<H>) -> Self {
        self.row(method, Kind::Writes, code)
    }

    pub(crate) fn waits(self, method: &'static str, code: RowCode<H>) -> Self {
        self.row(method, Kind::Waits, code)
    }

    fn row(mut self, method: &'static str, kind: Kind, code: RowCode<H>) -> Self {
        let code = hook(async move |handles: &Handles<H>, input: &Input| code(handles, input).await, drop);
        self.0.rows.push(Row { method, kind, code });
        self
    }

    pub(crate) fn into_table(self) -> Table {
        self.0
    }
}

fn hook<H: 'static, T: 'static, U: 'static>(
    code: impl AsyncFn(&Handles<H>, &Input) -> Step<T> + 'static,
    convert: fn(T) -> U,
) -> Hook<U> {
    let code = Rc::new(code);
    Rc::new(move |handles, input| {
        let handles = Handles::<H>::new(handles);
        let code = code.clone();
        Box::pin(async move { code(&handles, &input).await.map(convert) })
    })
}
