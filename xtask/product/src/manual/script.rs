//! Turns a page's code blocks into one bash script. Each command keeps its line number from the page, so
//! bash's error messages point to the right line.

use super::page::{Block, Language, Page, Treatment};

/// Stops at the first failure, and appends the line number of each command to the file `$1`. Functions do
/// not inherit the traps, so a failure in a function has the line of its call.
const PRELUDE: &str =
    r#"set -e -o pipefail; manual_lines=$1; shift; trap 'echo $LINENO >>"$manual_lines"' DEBUG ERR"#;
/// Waits for the page's processes in the background. One that the page does not stop exceeds the time limit.
const END: &str = "wait # for the processes that the page has left running";
const END_OF_FILE: &str = "MANUAL_END_OF_FILE";
/// Makes a failure of `a` in `a && b` stop the script.
const OR_FAIL: &str = " || false";

pub(super) struct Script<'a> {
    pub(super) page: &'a Page,
    lines: Vec<String>,
}

impl<'a> Script<'a> {
    /// Returns the script of a page, or `None` if the page runs nothing.
    pub(super) fn of(page: &'a Page) -> Option<Self> {
        let mut script = Script { page, lines: Vec::new() };
        for (line, command) in &page.hidden_commands {
            script.set(*line, strict(command));
        }
        for block in &page.blocks {
            match (&block.treatment, block.language) {
                (Treatment::Write(path), _) => script.add_file(block, ">", path),
                (Treatment::Append(path), _) => script.add_file(block, ">>", path),
                (Treatment::Default, Language::Shell) => script.add_commands(block),
                (Treatment::Default | Treatment::Skip(_), _) => {}
            }
        }
        if script.lines.is_empty() {
            return None;
        }
        script.lines.push(END.into());
        Some(script)
    }

    fn add_commands(&mut self, block: &Block) {
        for (line, command) in (block.line + 1..).zip(&block.lines) {
            self.set(line, strict(command));
        }
    }

    /// Makes the block a here-document, whose first and last lines replace the fences.
    fn add_file(&mut self, block: &Block, redirection: &str, path: &str) {
        self.set(block.line, format!("cat {redirection} {path} <<'{END_OF_FILE}'"));
        for (line, text) in (block.line + 1..).zip(&block.lines) {
            self.set(line, text.clone());
        }
        self.set(block.line + block.lines.len() + 1, END_OF_FILE.into());
    }

    fn set(&mut self, line: usize, text: String) {
        if self.lines.len() < line {
            self.lines.resize(line, String::new());
        }
        self.lines[line - 1] = text;
    }

    pub(super) fn text(&self) -> String {
        format!("{PRELUDE}; {}\n", self.lines.join("\n"))
    }

    /// Whether the script calls cargo.
    pub(super) fn builds(&self) -> bool {
        self.lines.iter().any(|line| line.split_whitespace().any(|word| word == "cargo"))
    }

    /// Returns the command in a line, with the lines that a backslash joins to it.
    pub(super) fn command(&self, line: usize) -> String {
        let index = line.clamp(1, self.lines.len()) - 1;
        let continues = |text: &&String| text.ends_with('\\');
        let first = index - self.lines[..index].iter().rev().take_while(continues).count();
        let last = index + self.lines[index..].iter().take_while(continues).count();
        self.lines[first..=last].join("\n").replace(OR_FAIL, "")
    }
}

/// Returns a line that fails if a part of it fails. `set -e` ignores all but the last command of `a && b`.
fn strict(line: &str) -> String {
    let (command, _comment) = line.split_once(" # ").unwrap_or((line, ""));
    let ends_with_chain =
        command.rsplit_once(" && ").is_some_and(|(_, last)| !last.contains([';', '&', '\\']));
    if ends_with_chain { format!("{command}{OR_FAIL}") } else { line.into() }
}
