//! Operation flags. At compile time, [`operations!`](crate::operations) turns each flag into a list of the
//! operation numbers that have it.

/// A flag that can follow an operation in [`operations!`](crate::operations). Each variant is spelled exactly
/// as it is in the macro.
#[expect(
    non_camel_case_types,
    reason = "the variants match the macro's syntax so that compiler errors show flags as the user typed them"
)]
#[derive(Clone, Copy, Debug)]
pub enum Flag {
    /// The command requires only read permission. See
    /// [`Resource::COMMANDS_OF_READERS`](crate::Resource::COMMANDS_OF_READERS).
    for_readers,
    /// The command only removes data or releases something. See
    /// [`Resource::COMMANDS_THAT_FREE`](crate::Resource::COMMANDS_THAT_FREE).
    frees,
    /// The command adds nothing that outlives its session, so the cluster accepts it even at the quota.
    without_data,
    /// The command may appear several times in one transaction. See
    /// [`Resource::REPEATABLE_COMMANDS`](crate::Resource::REPEATABLE_COMMANDS).
    repeatable,
    /// The command never changes anything if it returns `Err`. The servers therefore don't roll it back.
    checks_first,
    /// This operation of a built-in resource type is allowed in transactions.
    ///
    /// All servers must agree on what is allowed, so you must never add this flag to a released operation or
    /// remove it from one.
    in_transactions,
    /// This command of a built-in resource type isn't allowed in transactions, but a transaction can make the
    /// same change with other commands. Only clients use this flag, to detect a forgotten `within`.
    has_within,
}

/// For each [`Flag`], the numbers of the operations that have it.
#[expect(missing_docs, reason = "each field is named after its flag")]
#[derive(Clone, Copy, Debug)]
pub struct Flagged {
    pub for_readers: &'static [u16],
    pub frees: &'static [u16],
    pub without_data: &'static [u16],
    pub repeatable: &'static [u16],
    pub checks_first: &'static [u16],
    pub in_transactions: &'static [u16],
    pub has_within: &'static [u16],
}

impl Flagged {
    /// The value for a resource type whose operations have no flags.
    pub const NONE: Flagged = Flagged {
        for_readers: &[],
        frees: &[],
        without_data: &[],
        repeatable: &[],
        checks_first: &[],
        in_transactions: &[],
        has_within: &[],
    };
}

/// Returns the number of operations that have `flag`, including their fenced forms.
///
/// `rows` pairs each operation number with its flags. `fenced` pairs the number of each command that has a
/// fenced form with the number of that form.
#[must_use]
pub const fn count(rows: &[(u16, &[Flag])], fenced: &[(u16, u16)], flag: Flag) -> usize {
    collect(rows, fenced, flag, &mut [])
}

/// Returns the numbers of the operations that have `flag`, including their fenced forms. `N` must be the
/// result of [`count`] for the same arguments.
#[must_use]
pub const fn select<const N: usize>(rows: &[(u16, &[Flag])], fenced: &[(u16, u16)], flag: Flag) -> [u16; N] {
    let mut numbers = [0; N];
    collect(rows, fenced, flag, &mut numbers);
    numbers
}

/// Fills `numbers` with as many of the flagged operation numbers as fit, and returns how many there are in
/// total.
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

/// Builds the [`Flagged`] value for a list of operations. This is a helper for
/// [`operations!`](crate::operations).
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
