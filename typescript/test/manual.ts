import { readFileSync } from "node:fs";

const PAGES = ["README.md", "docs/guide/typescript.md", "typescript/README.md"];

/** Returns the programs in the manual, by the name in the comment that must precede each `ts` block. */
export function programs(): Map<string, string> {
  const text = PAGES.map((page) => readFileSync(`${process.env.REPOSITORY ?? ".."}/${page}`, "utf8")).join(
    "",
  );
  const blocks = [...text.matchAll(/(?:<!-- program: (\w+) -->\n)?```ts\n(.*?)```/gs)];
  return new Map(
    blocks.map(([, name, code = ""]) => {
      if (!name) throw new Error(`this block needs a \`<!-- program: NAME -->\` comment:\n${code}`);
      return [name, code];
    }),
  );
}
