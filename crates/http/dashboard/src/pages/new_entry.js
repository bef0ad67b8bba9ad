// Adds an entry to a map, in the shape of the entries that the map already has.

import { at, call, Problem } from "../data/api.js";
import { stringIn } from "../data/json.js";
import { shapeDifferences } from "../data/shape.js";
import { h } from "../dom.js";
import { sentence } from "../format.js";
import { confirm, report } from "../parts/dialog.js";
import { Editor } from "../parts/editor.js";
import { paragraph, visible } from "../parts/text.js";
import { writeIf } from "./writes.js";

/** The number of stored entries that a new one is compared with. */
const EXAMPLES = 50;

/**
 * Returns the map's first entries. The page's own may be filtered, or not loaded yet.
 * @param {string} path
 * @param {boolean} isTagged whether to mark the types that JSON doesn't have
 * @returns {Promise<EntryPage["entries"]>}
 */
async function readExamples(path, isTagged) {
  const query = { limit: EXAMPLES, tagged: String(isTagged) };
  return (await call(at("maps/entries", path), { query, raw: ["key", "value", "version"] })).entries;
}

/** @param {string} path */
export async function askToAdd(path) {
  const place = location.hash;
  try {
    const [plain, tagged] = await Promise.all([readExamples(path, false), readExamples(path, true)]);
    if (location.hash === place) ask(path, field("key", 1, plain, tagged), field("value", 8, plain, tagged));
  } catch (error) {
    report(sentence(Problem.from(error).message));
  }
}

/**
 * Returns the editor for one part of the entry, and a function that compares its content with the examples.
 * @param {"key" | "value"} part
 * @param {number} rows
 * @param {EntryPage["entries"]} plain
 * @param {EntryPage["entries"]} tagged
 */
function field(part, rows, plain, tagged) {
  const examples = plain.map((entry) => entry[part]);
  const editor = new Editor(part === "key" ? "Key" : "Value", rows);
  editor.isText = stringIn(examples.find((json) => json !== "null") ?? '""') !== undefined;
  const hasBytes = tagged.some((entry) => entry[part].includes('{"$bytes":'));
  const doubts = () => [
    ...shapeDifferences(editor.json(), examples, `the ${part}`).map(({ text }) => text),
    ...(hasBytes ? [`other ${part}s contain bytes, which you can only enter as a list of numbers`] : []),
    ...(editor.text === "" ? [`the ${part} is empty`] : []),
  ];
  return { editor, doubts };
}

/**
 * @param {string} path
 * @param {ReturnType<typeof field>} key
 * @param {ReturnType<typeof field>} value
 */
function ask(path, key, value) {
  let seconds = "";
  /** @param {{ target: HTMLInputElement }} event */
  const oninput = ({ target }) => {
    seconds = target.value.trim();
  };
  const ttlField = h("input", { inputmode: "numeric", placeholder: "No expiration", oninput });
  confirm({
    title: "Add an entry",
    subject: [["Map", paragraph(visible(path), "mono")]],
    form: () => [
      key.editor.view(true),
      value.editor.view(true),
      h("label.beside", {}, h("strong", {}, "TTL in seconds"), ttlField),
    ],
    consequence: "Use the types that your applications expect, or they may fail to read the map.",
    verb: "Add entry",
    tone: "primary",
    doubts: () => {
      if (key.editor.text === "") throw Problem.notDone("enter a key");
      return [...key.doubts(), ...value.doubts()];
    },
    run: async (writer) => {
      if (!/^([1-9]\d{0,11})?$/.test(seconds))
        throw Problem.notDone(
          "the TTL must be a positive whole number of seconds, or empty for no expiration",
        );
      const query = { key: key.editor.json(), json_key: "true", ttl_ms: seconds ? `${seconds}000` : null };
      await writeIf(
        writer,
        "maps/entry",
        path,
        { method: "PUT", query, body: value.editor.json(), version: null },
        "The map already has this key. Choose another key, or edit the existing entry.",
      );
      return "Entry added.";
    },
  });
}
