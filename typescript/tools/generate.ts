// Prints `src/wire.ts`: the types that the package uses, from a server's OpenAPI description.

import { readdirSync, readFileSync } from "node:fs";
import { startServer } from "atomix-client/testing";
import openapiTS, { astToString, type OpenAPI3, type SchemaObject } from "openapi-typescript";
import { format } from "prettier";

await using server = await startServer();
/** Sorts the alternatives of a type, so that their order in the server's source doesn't matter. */
function sorted(key: string, value: unknown): unknown {
  if (!["enum", "oneOf"].includes(key) || !Array.isArray(value)) return value;
  const nameOf = (item: { title?: string } | string) =>
    typeof item === "string" ? item : (item.title ?? "");
  return (value as ({ title?: string } | string)[]).toSorted((a, b) =>
    nameOf(a).localeCompare(nameOf(b), "en"),
  );
}
const api = JSON.parse(await (await fetch(`${server.url}/v1/openapi.json`)).text(), sorted) as OpenAPI3;

const sources = readdirSync("src", { recursive: true, encoding: "utf8" }).filter((it) => it.endsWith(".ts"));
const code = sources.map((name) => readFileSync(`src/${name}`, "utf8")).join("");
const names = new Set(Array.from(code.matchAll(/(?:Wire\[|\.as\(\s*)"(\w+)"/g), ([, name = ""]) => name));
const schemas: Record<string, SchemaObject> = {};
// This loop also visits the names that it adds.
for (const name of names) {
  const schema = api.components?.schemas?.[name];
  if (!schema) throw new Error(`the OpenAPI description has no schema named ${name}`);
  schemas[name] = schema;
  for (const [, used = ""] of JSON.stringify(schema).matchAll(/schemas\/(\w+)/g)) names.add(used);
}

const types = await openapiTS(
  { openapi: api.openapi, info: api.info, components: { schemas } },
  { alphabetize: true },
);
// Without the comments, rewording the description doesn't make the file stale.
const all = astToString(types, { formatOptions: { removeComments: true } });
const text = `// Generated from the server's OpenAPI description by \`typescript/check generate\`.

export type Wire = components["schemas"];

${/^export interface components \{.*?^\}/ms.exec(all)?.[0] ?? ""}`;
process.stdout.write(await format(text, { parser: "typescript", printWidth: 110 }));
