//! Parses a Markdown page into code blocks, links, headings, and the `manual:` comments that control this task.

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

use crate::task::{Context as _, Result};

/// One page. Lines count from 1.
#[derive(Default)]
pub(super) struct Page {
    /// Path below the root of the workspace.
    pub(super) path: String,
    pub(super) blocks: Vec<Block>,
    /// Commands in comments, with their lines.
    pub(super) hidden_commands: Vec<(usize, String)>,
    /// Targets of links and images, with their lines.
    pub(super) links: Vec<(usize, String)>,
    pub(super) headings: Vec<String>,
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
        let mut page = Page { path: path.into(), ..Page::default() };
        let line_ends = Vec::from_iter(text.match_indices('\n').map(|(offset, _)| offset));
        let events = Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter();
        let mut events = events.map(|(event, range)| {
            (1 + line_ends.partition_point(|end| *end < range.start), event, &text[range])
        });
        while let Some(event) = events.next() {
            let line = event.0;
            page.add(event, &mut events).context(format_args!("{path}:{line}"))?;
        }
        Ok(page)
    }

    /// Adds an event. If it begins a block or a heading, takes the contents from `rest`.
    fn add<'a>(&mut self, event: Located<'a>, rest: &mut impl Iterator<Item = Located<'a>>) -> Result<()> {
        match &event {
            (_, Event::Start(Tag::CodeBlock(_)), _) => {
                self.blocks.push(Block::parse(event, Treatment::Default, rest)?);
            }
            (_, Event::Start(Tag::Heading { .. }), _) => self.headings.push(contents(rest)),
            (line, Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }), _) => {
                self.links.push((*line, dest_url.to_string()));
            }
            (line, Event::Html(html) | Event::InlineHtml(html), _) => {
                let Some(comment) = html.trim().strip_prefix("<!-- manual:") else { return Ok(()) };
                let comment =
                    comment.strip_suffix("-->").ok_or("a comment for this task must be one line")?;
                let treatment = match comment.trim().split_once(": ") {
                    Some(("run", command)) => {
                        self.hidden_commands.push((*line, command.into()));
                        return Ok(());
                    }
                    Some(("write", path)) => Treatment::Write(path.into()),
                    Some(("append", path)) => Treatment::Append(path.into()),
                    Some(("not run", reason)) => Treatment::Skip(reason.into()),
                    _ => bail!("expected `run: COMMAND`, `write: PATH`, `append: PATH` or `not run: REASON`"),
                };
                let next = rest.find(|(_, event, _)| !matches!(event, Event::End(_)));
                let start = next.filter(|(_, event, _)| matches!(event, Event::Start(Tag::CodeBlock(_))));
                self.blocks.push(Block::parse(
                    start.ok_or("no block follows this comment")?,
                    treatment,
                    rest,
                )?);
            }
            _ => {}
        }
        Ok(())
    }
}

/// An event of the parser, with its line and its source text.
type Located<'a> = (usize, Event<'a>, &'a str);

/// Returns the text up to the end of the current block or heading.
fn contents<'a>(rest: &mut impl Iterator<Item = Located<'a>>) -> String {
    let mut contents = String::new();
    for (_, event, _) in rest {
        match event {
            Event::Text(text) | Event::Code(text) => contents += &text,
            Event::End(TagEnd::CodeBlock | TagEnd::Heading(_)) => break,
            _ => {}
        }
    }
    contents
}

impl Block {
    fn parse<'a>(
        (line, start, source): Located<'a>,
        treatment: Treatment,
        rest: &mut impl Iterator<Item = Located<'a>>,
    ) -> Result<Block> {
        let Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(tags))) = start else {
            bail!("begin a block with ``` instead of indenting it")
        };
        let tags: Vec<&str> = tags.split(',').collect();
        let language = match tags[0] {
            "sh" => Language::Shell,
            "rust" if tags.contains(&"ignore") => Language::IgnoredRust,
            "rust" => Language::Rust,
            "text" | "toml" | "yaml" | "json" | "ts" | "nginx" | "python" | "sql" => Language::Data,
            // Commands under another name, such as `bash`, would never run.
            _ => bail!(
                "the language of a block must be sh, rust, python, ts, text, toml, yaml, json, sql or nginx"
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
        ensure!(source.trim_end().ends_with("```"), "the block has no end; close it with ```");
        Ok(Block { line, language, treatment, lines: contents(rest).lines().map(Into::into).collect() })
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
            ("    ls", "begin a block with"),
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
