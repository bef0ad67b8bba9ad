//! Lists the doctor's finding codes, from the doc comments of [`atomix::doctor::Subject`].

use std::collections::BTreeMap;

use proc_macro2::TokenTree;

use super::markdown::table;
use super::source::{inside, items, string, tokens};

const INTRODUCTION: &str = "\
`atomix doctor --json` reports each finding's code in the `subject` field. Your scripts should rely only on
`subject` and `severity`, because the wording of `problem` and `remedy` can change. The severity is `critical`
if requests are failing or one more failure will make them fail, `warning` if you should act soon, and `advice`
if the cluster is healthy. To learn how to use the doctor, see
[Troubleshooting](../operations/troubleshooting.md).
";

pub(super) fn page() -> String {
    let file = tokens("atomix/src/doctor/report.rs");
    let variants = file.windows(3).find_map(|window| match window {
        [TokenTree::Ident(keyword), TokenTree::Ident(name), TokenTree::Group(body)]
            if keyword == "enum" && name == "Subject" =>
        {
            Some(inside(body))
        }
        _ => None,
    });
    let variants = variants.expect("the definition of `Subject`");
    let rows = BTreeMap::from_iter(items(&variants).filter_map(|variant| {
        let (name, attributes) = variant.split_last()?;
        let lines = Vec::from_iter(attributes.iter().filter_map(comment));
        Some((code(&name.to_string()), lines.join(" ")))
    }));
    let strings = file.iter().map(ToString::to_string).collect::<String>();
    for code in rows.keys() {
        assert!(strings.contains(&format!("\"{code}\"")), "`Subject` doesn't display any variant as {code}");
    }
    format!("{INTRODUCTION}{}", table(["Code", "Meaning"], rows.into_iter().map(<[String; 2]>::from)))
}

/// Returns a line of a doc comment, which the lexer turns into the attribute `#[doc = "…"]`.
fn comment(attribute: &TokenTree) -> Option<String> {
    let TokenTree::Group(attribute) = attribute else { return None };
    inside(attribute).last().and_then(string)
}

/// Converts a name such as `SlowDisk` to `slow-disk`.
fn code(variant: &str) -> String {
    let mut code = String::new();
    for letter in variant.chars() {
        if letter.is_uppercase() && !code.is_empty() {
            code.push('-');
        }
        code.push(letter.to_ascii_lowercase());
    }
    code
}
