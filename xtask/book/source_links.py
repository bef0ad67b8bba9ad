"""An mdBook preprocessor that replaces each link out of the book with its text and the file's path.

In the repository, pages link to source files. The book does not contain them, so such links would be dead.
"""

import json
import posixpath
import re
import sys
from typing import Any

# Fenced blocks match first, so that code which looks like a link stays unchanged.
BLOCK_OR_LINK = re.compile(r"```.*?```|\[(?P<text>[^\[\]]+)\]\((?P<path>[^)#:]+)(#[^)]*)?\)", re.DOTALL)


def rewrite(page: str, content: str) -> str:
    def replace(match: re.Match[str]) -> str:
        if match["path"] is None:
            return match[0]
        path = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page), match["path"]))
        is_in_book = path.startswith("docs/") and path != "docs/SUMMARY.md"
        return match[0] if is_in_book else f"{match['text']} (`{path}`)"

    return BLOCK_OR_LINK.sub(replace, content)


def visit(items: list[Any]) -> None:
    for item in items:
        if isinstance(item, dict) and (chapter := item.get("Chapter")):
            chapter["content"] = rewrite(chapter["path"], chapter["content"])
            visit(chapter["sub_items"])


# mdBook first calls `supports RENDERER`, and takes the exit code 0 as yes.
if sys.argv[1:2] != ["supports"]:
    _context, book = json.load(sys.stdin)
    visit(book["items"])
    json.dump(book, sys.stdout)
