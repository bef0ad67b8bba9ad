//! Checks that the `atomix` and `cargo xtask` commands in skipped blocks have valid arguments.

use super::page::{Language, Page, Treatment};
use crate::task::Result;

/// Words after which a command begins.
const KEYWORDS: [&str; 8] = ["!", "{", "do", "if", "sudo", "then", "until", "while"];

/// Returns the calls that do not parse.
pub(super) fn check(page: &Page) -> Vec<String> {
    let mut problems = Vec::new();
    for block in &page.blocks {
        if block.language != Language::Shell || !matches!(block.treatment, Treatment::Skip(_)) {
            continue;
        }
        let mut joined = String::new();
        for (number, line) in (block.line + 1..).zip(&block.lines) {
            joined += line.trim_end_matches('\\');
            if line.ends_with('\\') {
                continue;
            }
            for words in commands(&std::mem::take(&mut joined)) {
                if let Err(problem) = check_command(&words) {
                    problems.push(format!("{}:{number}: `{}`: {problem}", page.path, words.join(" ")));
                }
            }
        }
    }
    problems
}

fn check_command(words: &[String]) -> Result<()> {
    let is_prefix = |word: &&str| KEYWORDS.contains(word) || word.contains('=');
    let words: Vec<&str> = words.iter().map(String::as_str).skip_while(is_prefix).collect();
    let after = |word| words.iter().position(|other| *other == word).map(|index| &words[index + 1..]);
    let arguments = match words[..] {
        ["cargo", "xtask", ..] => return crate::check_arguments(&words[1..]),
        ["atomix", ..] => after("atomix"),
        ["cargo", "run", ..] => after("--"),
        ["docker" | "kubectl", ..] if words.contains(&"exec") => after("atomix"),
        _ => None,
    };
    if let Some(arguments) = arguments {
        let call: Vec<String> = ["atomix"].iter().chain(arguments).map(|word| (*word).to_owned()).collect();
        atomix_cli::check_arguments(&call)?;
    }
    Ok(())
}

/// Splits a line of a shell into commands, and those into words. Leaves out comments and redirections.
fn commands(line: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut is_redirection = false;
    // The last semicolon ends the last word.
    for character in line.chars().chain([';']) {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (Some(_), _) => word.push(character),
            (None, '\'' | '"') => quote = Some(character),
            (None, '#') if word.is_empty() => break,
            (None, '<' | '>') => is_redirection = true,
            (None, ' ' | ';' | '&' | '|' | '(' | ')') => {
                if !word.is_empty() && !std::mem::take(&mut is_redirection) {
                    words.push(word.clone());
                }
                word.clear();
                if character != ' ' {
                    commands.push(std::mem::take(&mut words));
                }
            }
            (None, _) => word.push(character),
        }
    }
    commands.push(words);
    commands.retain(|words| !words.is_empty());
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_split_as_a_shell_does() {
        assert_eq!(commands("a 'b; c' 2>log && (d > file e)  # f"), [["a", "b; c"], ["d", "e"]]);
    }

    #[test]
    fn a_wrong_call_in_a_skipped_block_is_found() {
        let text = "<!-- manual: not run: slow -->\n```sh\ncargo xtask bench lock\nA=1 cargo xtask \\\n  bench rite\n\
                    useradd atomix\nkubectl exec pod -- atomix statu\n```\n";
        let problems = check(&Page::parse("a.md", text).expect("a page"));
        let [xtask, atomix] = &problems[..] else { panic!("{problems:?}") };
        assert!(xtask.starts_with("a.md:5: `A=1 cargo xtask bench rite`: error: invalid value"), "{xtask}");
        assert!(atomix.starts_with("a.md:7: `kubectl exec pod -- atomix statu`"), "{atomix}");
    }
}
