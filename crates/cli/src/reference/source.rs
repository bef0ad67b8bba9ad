//! Reads the descriptions that a test can't get from a running program. Doc comments don't exist at run time,
//! and many metrics are only registered after some event, such as a failure.

use std::fs;

use proc_macro2::{Group, TokenStream, TokenTree};

/// Returns the tokens of a file in the repository's `crates` folder.
pub(super) fn tokens(path: &str) -> Vec<TokenTree> {
    let text = fs::read_to_string(super::in_repository("crates").join(path)).expect(path);
    Vec::from_iter(text.parse::<TokenStream>().expect(path))
}

/// Returns the tokens between a pair of brackets.
pub(super) fn inside(group: &Group) -> Vec<TokenTree> {
    Vec::from_iter(group.stream())
}

/// Splits a list at its commas.
pub(super) fn items(list: &[TokenTree]) -> impl Iterator<Item = &[TokenTree]> {
    list.split(|token| matches!(token, TokenTree::Punct(mark) if mark.as_char() == ','))
}

/// Returns the text of a string literal, with its lines joined.
pub(super) fn string(token: &TokenTree) -> Option<String> {
    let TokenTree::Literal(literal) = token else { return None };
    let quoted = literal.to_string().replace("\\\n", " ").replace("\\'", "'").replace("\\\"", "\"");
    let text = quoted.strip_prefix('"')?.strip_suffix('"')?;
    Some(Vec::from_iter(text.split_whitespace()).join(" "))
}
