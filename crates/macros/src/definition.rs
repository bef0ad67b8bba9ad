//! Parses a whole `#[resource]` block, and checks the rules that involve more than one method.

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::parse::Parser;
use syn::{Error, Ident, ImplItem, ItemImpl, Result, Type};

use crate::arguments::{self, Arguments};
use crate::method::{self, Create, Operation, Role};

/// A resource as its author defined it, consisting of the attribute's arguments and the `impl` block.
pub(crate) struct Definition {
    pub(crate) arguments: Arguments,
    /// The author's `impl` block, with marker attributes such as `#[command]` removed.
    pub(crate) block: ItemImpl,
    /// The commands and queries, sorted by number.
    pub(crate) operations: Vec<Operation>,
    pub(crate) timer_fired: Option<Ident>,
    pub(crate) session_ended: Option<Ident>,
    pub(crate) cluster_restored: Option<Ident>,
    pub(crate) participants: Option<Ident>,
    pub(crate) held_tokens: Option<Ident>,
    pub(crate) create: Option<Create>,
}

/// Collects errors so that they can all be reported together.
#[derive(Default)]
struct Problems(Option<Error>);

impl Problems {
    fn add(&mut self, problem: Error) {
        match &mut self.0 {
            Some(problems) => problems.combine(problem),
            None => self.0 = Some(problem),
        }
    }

    fn take<T>(&mut self, result: Result<T>) -> Option<T> {
        result.map_err(|problem| self.add(problem)).ok()
    }
}

impl Definition {
    /// Parses the attribute's arguments and the `impl` block.
    ///
    /// # Errors
    /// Returns all of the mistakes that were found, combined into one error.
    pub(crate) fn parse(arguments: TokenStream, block: TokenStream) -> Result<Self> {
        let mut problems = Problems::default();
        let arguments = problems.take(arguments::parse.parse2(arguments));
        let mut block = parse_block(block)?;
        let mut operations = Vec::new();
        let mut timer_fired = None;
        let mut session_ended = None;
        let mut cluster_restored = None;
        let mut participants = None;
        let mut held_tokens = None;
        let mut create = None;
        let next = next_number(&block);
        for item in &mut block.items {
            let ImplItem::Fn(method) = item else { continue };
            let Some(Some(marker)) = problems.take(method::take_marker(method)) else { continue };
            let Some(role) = problems.take(Role::parse(&marker, method, next)) else { continue };
            let is_first = match role {
                Role::Operation(operation) => {
                    operations.push(operation);
                    true
                }
                Role::TimerFired(name) => timer_fired.replace(name).is_none(),
                Role::SessionEnded(name) => session_ended.replace(name).is_none(),
                Role::ClusterRestored(name) => cluster_restored.replace(name).is_none(),
                Role::Participants(name) => participants.replace(name).is_none(),
                Role::HeldTokens(name) => held_tokens.replace(name).is_none(),
                Role::Create(constructor) => create.replace(constructor).is_none(),
            };
            if !is_first {
                problems.add(Error::new_spanned(
                    marker,
                    "this attribute is already used on another method, and can only be used once",
                ));
            }
        }
        if problems.0.is_none() {
            problems.take(check_numbers(&mut operations, &block.self_ty));
        }
        match (problems.0, arguments) {
            (None, Some(arguments)) => Ok(Definition {
                arguments,
                block,
                operations,
                timer_fired,
                session_ended,
                cluster_restored,
                participants,
                held_tokens,
                create,
            }),
            (problems, _) => Err(problems.unwrap_or_else(|| Error::new_spanned(&block, "invalid arguments"))),
        }
    }
}

fn parse_block(block: TokenStream) -> Result<ItemImpl> {
    let place = "put `#[resource]` on the `impl` block that defines the state's methods";
    let is_impl = block.clone().into_iter().any(|token| token.to_string() == "impl");
    let block: ItemImpl = syn::parse2(block.clone())
        .map_err(|error| if is_impl { error } else { Error::new_spanned(block, place) })?;
    if let Some((path, _)) = &block.trait_ {
        return Err(Error::new_spanned(path, format!("this block implements a trait; {place}")));
    }
    if !block.generics.params.is_empty() {
        let problem =
            "a resource's state can't be generic; replace the generic parameters with concrete types";
        return Err(Error::new_spanned(&block.generics, problem));
    }
    Ok(block)
}

/// Returns the lowest unused operation number, so that error messages can suggest it.
fn next_number(block: &ItemImpl) -> u16 {
    let mut taken: Vec<u16> = Vec::new();
    for item in &block.items {
        let ImplItem::Fn(method) = item else { continue };
        taken.extend(method.attrs.iter().filter_map(method::written_number));
    }
    (1..=u16::MAX).find(|number| !taken.contains(number)).unwrap_or(u16::MAX)
}

/// Sorts the operations by number, and checks that the numbers start at 1 and have no gaps or duplicates.
fn check_numbers(operations: &mut [Operation], state: &Type) -> Result<()> {
    if operations.is_empty() {
        let problem = "the resource has no operations; mark a method with `#[command(1)]` or `#[query(1)]`";
        return Err(Error::new_spanned(state, problem));
    }
    operations.sort_by_key(|operation| operation.number);
    let last = operations.last().map_or(0, |last| last.number);
    let mut problems = Problems::default();
    let mut before: Option<&Operation> = None;
    for operation in &*operations {
        let expected = before.map_or(1, |before| before.number.saturating_add(1));
        let problem = match before {
            Some(before) if before.number == operation.number => Some(format!(
                "`{}` already has number {}; the next free number is {}",
                before.name,
                before.number,
                last.saturating_add(1)
            )),
            _ if operation.number != expected => Some(format!(
                "number {expected} is missing; commands and queries share one sequence without gaps. If you \
                 removed a released operation {expected}, restore it. Otherwise, use {expected} here"
            )),
            _ => None,
        };
        if let Some(problem) = problem {
            problems.add(Error::new(operation.number_span, problem));
        }
        before = Some(operation);
    }
    problems.0.map_or(Ok(()), Err)
}

/// Returns the `impl` block with marker attributes such as `#[command]` removed.
pub(crate) fn without_markers(block: TokenStream) -> TokenStream {
    let Ok(mut parsed) = syn::parse2::<ItemImpl>(block.clone()) else { return block };
    for item in &mut parsed.items {
        if let ImplItem::Fn(method) = item {
            // This fails if the method has several markers, but it still removes them all. Parsing already
            // reported that error.
            let _ = method::take_marker(method);
        }
    }
    parsed.into_token_stream()
}
