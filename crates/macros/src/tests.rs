//! Tests that each mistake in a resource's definition causes an error that points at the right code, and
//! explains the problem and how to fix it.

use proc_macro2::TokenStream;
use quote::ToTokens;

use crate::definition::Definition;
use crate::list;

const ARGUMENTS: &str = "kind = \"theatre/hall\", handle = DistributedHall";

fn tokens(text: &str) -> TokenStream {
    text.parse().expect("tokens")
}

/// The place and text of each error.
fn errors(arguments: &str, block: &str) -> Vec<(String, String)> {
    let Err(errors) = Definition::parse(tokens(arguments), tokens(block)) else { return Vec::new() };
    errors
        .into_iter()
        .map(|error| {
            let place = error.span().source_text().unwrap_or_default();
            (place, error.to_string())
        })
        .collect()
}

/// Checks the only error of a block with these methods.
#[track_caller]
fn refuses(methods: &str, place: &str, text: &str) {
    let found = errors(ARGUMENTS, &format!("impl Hall {{ {methods} }}"));
    assert!(found.len() == 1, "{methods}: {found:?}");
    assert_eq!(found[0].0, place, "{methods}: {found:?}");
    assert!(found[0].1.contains(text), "{methods}: {found:?}");
}

#[test]
fn a_good_resource_is_accepted_and_listed() {
    let block = "impl Hall {
        #[create] fn new(seats: u32) -> Result<Self, BadConfiguration> { todo!() }
        #[query(3)] pub fn buyer(&self, cx: &QueryContext, seat: u32) -> Option<String> { None }
        /// Buys.
        #[command(2)] fn buy(&mut self, mut seat: u32, r#for: BTreeMap<String, (u8, [u8; 4])>) -> Result<(), Refusal> { Ok(()) }
        #[command(1)] fn clear(&mut self, _: &mut CommandContext<'_>) {}
        fn helper<T>(&self, text: &str, t: T) {}
    }";
    let Ok(definition) = Definition::parse(tokens(ARGUMENTS), tokens(block)) else { panic!("a mistake") };
    assert_eq!(
        list::lines(&definition.operations),
        "1 command clear() -> ()\n\
         2 command buy(seat: u32, for: BTreeMap<String, (u8, [u8; 4])>) -> Result<(), Refusal>\n\
         3 query buyer(seat: u32) -> Option<String>\n"
    );
    let block = definition.block.into_token_stream().to_string();
    assert!(!block.contains("command (") && block.contains("helper") && block.contains("Buys."), "{block}");
}

#[test]
fn mistakes_in_the_arguments() {
    let block = "impl Hall { #[command(1)] fn hold(&mut self) {} }";
    for (arguments, place, text) in [
        ("handle = Hall", "", "`kind` is missing"),
        ("kind = \"a\"", "", "`handle` is missing"),
        ("kind = \"\", handle = H", "\"\"", "can't be empty"),
        ("kind = \"std/hall\", handle = H", "\"std/hall\"", "reserved for Atomix"),
        ("kind = hall, handle = H", "hall", "must be a string"),
        ("kind = \"a\", handle = H, events = E", "events", "unknown argument"),
        ("kind = \"a\", handle = H, kind = \"b\"", "kind", "given twice"),
        ("kind, handle = H", ",", "needs a value"),
    ] {
        let found = errors(arguments, block);
        assert!(found.len() == 1 && found[0].1.contains(text), "{arguments}: {found:?}");
        assert!(place.is_empty() || found[0].0 == place, "{arguments}: {found:?}");
    }
}

#[test]
fn mistakes_in_the_numbers() {
    let one = "#[command(1)] fn a(&mut self) {}";
    refuses(&format!("{one} #[query] fn b(&self) {{}}"), "#[query]", "write `#[query(2)]`");
    refuses(&format!("{one} #[query()] fn b(&self) {{}}"), "#[query()]", "write `#[query(2)]`");
    refuses(&format!("{one} #[query(0)] fn b(&self) {{}}"), "0", "the next free number is 2");
    refuses(&format!("{one} #[query(70000)] fn b(&self) {{}}"), "70000", "from 1 to 65535");
    refuses(&format!("{one} #[query(\"b\")] fn b(&self) {{}}"), "\"b\"", "an integer");
    refuses(
        &format!("{one} #[query(1)] fn b(&self) {{}}"),
        "1",
        "`a` already has number 1; the next free number is 2",
    );
    refuses(&format!("{one} #[query(4)] fn b(&self) {{}}"), "4", "use 2 here");
    refuses(
        &format!("{one} #[query(2, repeatable)] fn b(&self) {{}}"),
        "repeatable",
        "any number of queries",
    );
    refuses(
        "#[command(1, often)] fn a(&mut self) {}",
        "often",
        "only `for_readers`, `frees`, `repeatable` and `checks_first`",
    );
    refuses(
        "#[command(1, repeatable)] fn a(&mut self) {} #[query] fn b(&self) {}",
        "#[query]",
        "`#[query(2)]`",
    );
    refuses("fn a(&mut self) {}", "Hall", "no operations");
}

#[test]
fn mistakes_in_the_signatures() {
    for (methods, place, text) in [
        ("#[command(1)] fn a(&self) {}", "&self", "mark it as `#[query(…)]`"),
        ("#[command(1)] fn a(self) {}", "self", "must take `&mut self`"),
        ("#[command(1)] fn a(seat: u32) {}", "a", "must take `&mut self`"),
        ("#[query(1)] fn a(&mut self) {}", "&mut self", "take `&self`"),
        ("#[command(1)] fn a(&mut self, name: &str) {}", "&str", "`String` instead of `&str`"),
        ("#[command(1)] fn a(&mut self, name: Vec<&'static str>) {}", "Vec<&'static str>", "owned type"),
        ("#[query(1)] fn a(&self) -> &str {}", "&str", "return an owned type"),
        ("#[command(1)] fn a(&mut self, name: impl Into<String>) {}", "impl Into<String>", "a concrete type"),
        ("#[command(1)] fn a(&mut self, other: Self) {}", "Self", "the type's name"),
        ("#[command(1)] fn a(&mut self, (x, y): (u8, u8)) {}", "(x, y)", "needs a name"),
        (
            "#[command(1)] fn a(&mut self, cx: &QueryContext) {}",
            "&QueryContext",
            "`cx: &mut CommandContext<'_>`",
        ),
        ("#[query(1)] fn a(&self, cx: &mut Context<'_>) {}", "&mut Context<'_>", "`cx: &QueryContext`"),
        ("#[command(1)] async fn a(&mut self) {}", "async", "remove `async`"),
        ("#[command(1)] unsafe fn a(&mut self) {}", "unsafe", "remove `unsafe`"),
        ("#[command(1)] fn a<T>(&mut self, t: T) {}", "<T>", "generic parameters"),
        ("#[command(1)] fn a(&mut self) -> Result<u8> {}", "Result<u8>", "both types"),
        ("#[command(1)] fn path(&mut self) {}", "path", "rename this operation"),
        ("#[command(1)] #[cfg(unix)] fn a(&mut self) {}", "#[cfg(unix)]", "remove this `cfg`"),
        ("#[command(1)] #[query(2)] fn a(&mut self) {}", "#[query(2)]", "only one of these attributes"),
    ] {
        refuses(methods, place, text);
    }
}

#[test]
fn mistakes_in_the_other_roles() {
    let one = "#[command(1)] fn a(&mut self) {}";
    for (methods, place, text) in [
        ("#[timer_fired] fn b(&mut self) {}", "fn b(&mut self)", "timer: TimerId"),
        (
            "#[session_ended] fn b(&mut self, _: &mut Context<'_>, s: SessionId) {}",
            "fn b(&mut self, _: &mut Context<'_>, s: SessionId)",
            "-> Slice",
        ),
        (
            "#[timer_fired(2)] fn b(&mut self, cx: C, t: T) {}",
            "#[timer_fired(2)]",
            "doesn't take an argument",
        ),
        ("#[held_tokens] fn b(&mut self) -> V {}", "fn b(&mut self) -> V", "-> Vec<Index>"),
        ("#[create] fn b(&self) -> Self {}", "fn b(&self) -> Self", "fn new("),
        ("#[create] fn b() {}", "fn b()", "fn new("),
        (
            "#[create] fn b() -> Self {} #[create] fn c() -> Self {}",
            "#[create]",
            "already used on another method",
        ),
    ] {
        refuses(&format!("{one} {methods}"), place, text);
    }
}

#[test]
fn mistakes_in_the_block() {
    for (block, text) in [
        ("struct Hall;", "put `#[resource]` on the `impl` block"),
        ("impl Clone for Hall {}", "implements a trait"),
        ("impl<T> Hall<T> {}", "can't be generic"),
    ] {
        let found = errors(ARGUMENTS, block);
        assert!(found.len() == 1 && found[0].1.contains(text), "{block}: {found:?}");
    }
}

#[test]
fn all_mistakes_are_reported_at_once() {
    let block = "impl Hall { #[command(0)] fn a(&mut self) {} #[query(2)] fn b(&mut self) {} }";
    assert_eq!(errors("handle = H", block).len(), 3);
}
