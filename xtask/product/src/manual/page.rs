//! Parses a Markdown page into code blocks, prose, and the `manual:` comments that control this task.

use crate::task::{Context as _, Result};

/// One page. Lines count from 1.
pub(super) struct Page {
    /// Path below the root of the workspace.
    pub(super) path: String,
    pub(super) blocks: Vec<Block>,
    /// Commands in comments, with their lines.
    pub(super) hidden_commands: Vec<(usize, String)>,
    /// All other lines, with their numbers.
    pub(super) prose: Vec<(usize, String)>,
}

/// A fenced block.
pub(super) struct Block {
    /// Line of the opening fence.
    pub(super) line: usize,
    pub(super) language: Language,
    pub(super) treatment: Treatment,
    pub(super) lines: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Language {
    Shell,
    Rust,
    /// Rust that doc tests do not compile.
    IgnoredRust,
    /// Settings, output, a drawing, or a program in another language.
    Data,
}

/// What the task does with a block.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Treatment {
    /// Runs it if it has commands.
    Default,
    Write(String),
    Append(String),
    /// Does not run it, for this reason.
    Skip(String),
}

impl Page {
    pub(super) fn parse(path: &str, text: &str) -> Result<Page> {
        let mut page =
            Page { path: path.into(), blocks: Vec::new(), hidden_commands: Vec::new(), prose: Vec::new() };
        let mut lines = (1..).zip(text.lines());
        while let Some((number, line)) = lines.next() {
            page.add(number, line, &mut lines).context(format_args!("{path}:{number}"))?;
        }
        Ok(page)
    }

    /// Adds a line. If it begins a block, takes the block from `rest`.
    fn add<'a>(
        &mut self,
        number: usize,
        line: &str,
        rest: &mut impl Iterator<Item = (usize, &'a str)>,
    ) -> Result<()> {
        let Some(comment) = line.trim().strip_prefix("<!-- manual:") else {
            if is_fence(line) {
                self.blocks.push(Block::parse(number, line, Treatment::Default, rest)?);
            } else {
                self.prose.push((number, line.into()));
            }
            return Ok(());
        };
        let comment = comment.strip_suffix("-->").ok_or("a comment for this task must be one line")?;
        let treatment = match comment.trim().split_once(": ") {
            Some(("run", command)) => {
                self.hidden_commands.push((number, command.into()));
                return Ok(());
            }
            Some(("write", path)) => Treatment::Write(path.into()),
            Some(("append", path)) => Treatment::Append(path.into()),
            Some(("not run", reason)) => Treatment::Skip(reason.into()),
            _ => bail!("expected `run: COMMAND`, `write: PATH`, `append: PATH` or `not run: REASON`"),
        };
        let fence = rest.find(|(_, line)| !line.trim().is_empty()).filter(|(_, line)| is_fence(line));
        let (number, fence) = fence.ok_or("no block follows this comment")?;
        self.blocks.push(Block::parse(number, fence, treatment, rest)?);
        Ok(())
    }
}

fn is_fence(line: &str) -> bool {
    ["```", "~~~"].iter().any(|fence| line.trim_start().starts_with(fence))
}

impl Block {
    fn parse<'a>(
        line: usize,
        fence: &str,
        treatment: Treatment,
        rest: &mut impl Iterator<Item = (usize, &'a str)>,
    ) -> Result<Block> {
        let (indent, tags) = fence.split_once("```").ok_or("begin a block with ```")?;
        let tags: Vec<&str> = tags.trim().split(',').collect();
        let language = match tags[0] {
            "sh" => Language::Shell,
            "rust" if tags.contains(&"ignore") => Language::IgnoredRust,
            "rust" => Language::Rust,
            "text" | "toml" | "yaml" | "json" | "js" | "nginx" | "python" | "sql" => Language::Data,
            // Commands under another name, such as `bash`, would never run.
            _ => bail!(
                "the language of a block must be sh, rust, python, js, text, toml, yaml, json, sql or nginx"
            ),
        };
        match (language, &treatment) {
            (Language::IgnoredRust, Treatment::Default) => {
                bail!("nothing compiles this block; say why in `<!-- manual: not run: REASON -->`")
            }
            (Language::Rust | Language::Data, Treatment::Skip(_)) => {
                bail!("`not run` is only for `sh` and `rust,ignore`")
            }
            _ => {}
        }
        let mut lines = Vec::new();
        for (_, text) in rest {
            if text.trim() == "```" {
                return Ok(Block { line, language, treatment, lines });
            }
            lines.push(text.strip_prefix(indent).unwrap_or(text).into());
        }
        bail!("the block has no end")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_belongs_to_the_next_block() {
        let text = "# A\n<!-- manual: not run: needs root -->\n```sh\na\n```\n- b\n  ```sh\n  c\n  ```\n";
        let page = Page::parse("a.md", text).expect("a page");
        let [first, second] = &page.blocks[..] else { panic!("expected two blocks") };
        assert_eq!((first.line, &first.treatment), (3, &Treatment::Skip("needs root".into())));
        assert_eq!((second.line, &second.treatment), (7, &Treatment::Default));
        assert_eq!(second.lines, ["c"]);
    }

    #[test]
    fn no_block_is_skipped_silently() {
        for (text, problem) in [
            ("```\nls\n```", "the language of a block"),
            ("```bash\nls\n```", "the language of a block"),
            ("~~~sh\nls\n~~~", "begin a block with"),
            ("```sh\nls", "the block has no end"),
            ("```rust,ignore\n```", "nothing compiles this block"),
            ("<!-- manual: not run: -->\n```sh\n```", "expected `run: COMMAND`"),
            ("<!-- manual: not run: slow -->\ntext\n```sh\n```", "no block follows"),
        ] {
            let found = Page::parse("a.md", text).err().expect(text).to_string();
            assert!(found.starts_with(&format!("a.md:1: {problem}")), "{found}");
        }
    }
}
