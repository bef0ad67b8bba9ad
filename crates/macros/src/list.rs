//! Builds the text that lists a resource's operations. Applications compare this text with a saved copy in
//! their tests, so it must not depend on how a particular compiler version formats tokens.

use proc_macro2::{Spacing, TokenStream, TokenTree};
use quote::ToTokens;
use syn::ext::IdentExt;

use crate::method::Operation;

/// Returns one line for each operation, with its number, whether it is a command or query, its name, its
/// arguments and its return type.
pub(crate) fn lines(operations: &[Operation]) -> String {
    operations.iter().map(line).collect()
}

fn line(operation: &Operation) -> String {
    let arguments: Vec<String> = operation
        .arguments
        .iter()
        .map(|argument| format!("{}: {}", argument.name.unraw(), text(argument.written.to_token_stream())))
        .collect();
    format!(
        "{} {} {}({}) -> {}\n",
        operation.number,
        if operation.is_command { "command" } else { "query" },
        operation.name.unraw(),
        arguments.join(", "),
        text(operation.reply.to_token_stream()),
    )
}

/// Formats tokens as text, with spaces only between adjacent words and after commas and semicolons.
pub(crate) fn text(tokens: TokenStream) -> String {
    let mut text = String::new();
    let mut after_word = false;
    for token in tokens {
        let is_word = matches!(token, TokenTree::Ident(_) | TokenTree::Literal(_));
        if is_word && after_word {
            text.push(' ');
        }
        after_word = is_word;
        match token {
            TokenTree::Group(group) => {
                let (open, close) = match group.delimiter() {
                    proc_macro2::Delimiter::Parenthesis => ("(", ")"),
                    proc_macro2::Delimiter::Bracket => ("[", "]"),
                    proc_macro2::Delimiter::Brace => ("{", "}"),
                    proc_macro2::Delimiter::None => ("", ""),
                };
                text += &format!("{open}{}{close}", self::text(group.stream()));
            }
            TokenTree::Punct(symbol) => {
                text.push(symbol.as_char());
                if matches!(symbol.as_char(), ',' | ';') && symbol.spacing() == Spacing::Alone {
                    text.push(' ');
                }
            }
            other => text += &other.to_string(),
        }
    }
    text.trim_end().to_owned()
}
