//! The flags of operations. [`operations!`](crate::operations) turns them into lists of numbers, at compile time.

/// A flag, as the list of operations spells it.
#[expect(non_camel_case_types, reason = "the compiler names a misspelt flag as its author wrote it")]
#[derive(Clone, Copy, Debug)]
pub enum Flag {
    /// See [`Resource::COMMANDS_OF_READERS`](crate::Resource::COMMANDS_OF_READERS).
    for_readers,
    /// See [`Resource::COMMANDS_THAT_FREE`](crate::Resource::COMMANDS_THAT_FREE).
    frees,
    /// The command adds nothing that outlasts its session, so it passes at the quota.
    without_data,
    /// See [`Resource::REPEATABLE_COMMANDS`](crate::Resource::REPEATABLE_COMMANDS).
    repeatable,
    /// The command returns its `Err` before it changes anything. So a transaction that it refuses need not undo
    /// it.
    checks_first,
    /// A transaction may have this operation of one of Atomix's own kinds. All servers must decide alike, so a
    /// released operation never gets or loses this flag.
    in_transactions,
}

/// The numbers of the operations with each [`Flag`].
#[expect(missing_docs, reason = "each field has the name of its flag")]
#[derive(Clone, Copy, Debug)]
pub struct Flagged {
    pub for_readers: &'static [u16],
    pub frees: &'static [u16],
    pub without_data: &'static [u16],
    pub repeatable: &'static [u16],
    pub checks_first: &'static [u16],
    pub in_transactions: &'static [u16],
}

impl Flagged {
    /// No operation has a flag.
    pub const NONE: Flagged = Flagged {
        for_readers: &[],
        frees: &[],
        without_data: &[],
        repeatable: &[],
        checks_first: &[],
        in_transactions: &[],
    };
}

/// Returns how many operations have a flag, with the fenced forms. `rows` has the flags of each number, and
/// `fenced` the number of each fenced command with that of its fenced form.
#[must_use]
pub const fn count(rows: &[(u16, &[Flag])], fenced: &[(u16, u16)], flag: Flag) -> usize {
    collect(rows, fenced, flag, &mut [])
}

/// Returns the numbers of these operations. `N` is their [`count`].
#[must_use]
pub const fn select<const N: usize>(rows: &[(u16, &[Flag])], fenced: &[(u16, u16)], flag: Flag) -> [u16; N] {
    let mut numbers = [0; N];
    collect(rows, fenced, flag, &mut numbers);
    numbers
}

/// Writes the numbers with a flag, as far as they fit, and returns their count.
const fn collect(rows: &[(u16, &[Flag])], fenced: &[(u16, u16)], flag: Flag, numbers: &mut [u16]) -> usize {
    let mut found = 0;
    let mut at = 0;
    while at < rows.len() + fenced.len() {
        let (plain, number) =
            if at < rows.len() { (rows[at].0, rows[at].0) } else { fenced[at - rows.len()] };
        if has_flag(rows, plain, flag) {
            if found < numbers.len() {
                numbers[found] = number;
            }
            found += 1;
        }
        at += 1;
    }
    found
}

const fn has_flag(mut rows: &[(u16, &[Flag])], number: u16, flag: Flag) -> bool {
    while let [(other, flags), later @ ..] = rows {
        let mut flags = *flags;
        while let [first, rest @ ..] = flags {
            if *other == number && *first as u8 == flag as u8 {
                return true;
            }
            flags = rest;
        }
        rows = later;
    }
    false
}

/// Returns the [`Flagged`] of a list of operations. [`operations!`](crate::operations) calls this.
#[doc(hidden)]
#[macro_export]
macro_rules! flagged {
    ($rows:tt $fenced:tt $($flag:ident)*) => {{
        use $crate::operation::{Flag, Flagged, count, select};
        const ROWS: &[(u16, &[Flag])] = &$rows;
        const FENCED: &[(u16, u16)] = &$fenced;
        Flagged { $($flag: &select::<{ count(ROWS, FENCED, Flag::$flag) }>(ROWS, FENCED, Flag::$flag),)* }
    }};
}
