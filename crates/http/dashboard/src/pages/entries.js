// Adding, editing and deleting the entries of a map.

import { at, Problem } from "../data/api.js";
import { stringIn } from "../data/json.js";
import { h } from "../dom.js";
import { duration } from "../format.js";
import { redraw, useState } from "../live.js";
import { button } from "../parts/blocks.js";
import { confirm, explain, report } from "../parts/dialog.js";
import { Editor, editExisting } from "../parts/editor.js";
import { paragraph, visible } from "../parts/text.js";
import { changedMeanwhile, EDIT_ADVICE, timeToLive, writeIf } from "./writes.js";

/** @import { View } from "../dom.js" */
/** @typedef {EntryPage["entries"][number]} Entry */

/** @param {Entry} entry */
const keyOf = ({ key }) => ({ key, json_key: "true" });

/**
 * Returns a button that reads an entry's TTL and then counts down. The page doesn't read TTLs automatically,
 * because each read writes to the log.
 * @param {string} path
 * @param {Entry} entry
 * @returns {View}
 */
export function ttlButton(path, entry) {
  const ttl = useState(`ttl ${path} ${entry.version} ${entry.key}`, { isKnown: false, expires: Infinity });
  const read = async () => {
    try {
      const left = await timeToLive(at("maps/ttl", path), keyOf(entry), "The entry no longer exists.");
      ttl.expires = performance.now() + (left ?? Infinity);
      ttl.isKnown = true;
      redraw();
    } catch (error) {
      report(explain(Problem.from(error)));
    }
  };
  const left = ttl.expires - performance.now();
  // If the entry is still listed after it should have expired, its TTL was probably renewed.
  const label = !ttl.isKnown || left < 0 ? "Show" : left === Infinity ? "None" : duration(left);
  return button(label, read, { tone: "link", name: `${label} TTL of entry ${visible(entry.key, 80)}` });
}

/**
 * @param {string} path
 * @param {Entry} entry
 */
export function entryActions(path, entry) {
  const key = visible(entry.key, 80);
  return h(
    "div.tools",
    {},
    button("Edit", () => askToEdit(path, entry), { name: `Edit entry ${key}` }),
    button("Delete", () => askToDelete(path, entry), { name: `Delete entry ${key}` }),
  );
}

/**
 * @param {string} path
 * @param {Entry} entry
 * @returns {[string, View][]}
 */
function subject(path, { key, version }) {
  return [
    ["Map", paragraph(visible(path), "mono")],
    ["Key", paragraph(visible(key), "mono")],
    ["Version", paragraph(version)],
  ];
}

/**
 * Writes to an entry only if it still has the version that the user saw.
 * @param {string} path
 * @param {Entry} entry
 * @param {import("../data/api.js").Options} options
 */
function write(path, entry, options) {
  const query = { ...keyOf(entry), ...options.query };
  return writeIf(
    at("maps/entry", path),
    { ...options, query, version: entry.version },
    changedMeanwhile("entry"),
  );
}

/**
 * @param {string} path
 * @param {Entry | undefined} example an existing entry, whose formats the new one starts with
 */
export function askToAdd(path, example) {
  const key = new Editor("Key", 1);
  const value = new Editor("Value", 8);
  key.isText = !example || stringIn(example.key) !== undefined;
  value.isText = !example || stringIn(example.value) !== undefined;
  let seconds = "";
  /** @param {{ target: HTMLInputElement }} event */
  const oninput = ({ target }) => {
    seconds = target.value.trim();
  };
  const ttlField = h("input", { inputmode: "numeric", placeholder: "No expiration", oninput });
  const caution = example?.is_lossy
    ? " This map's values contain types that JSON doesn't have, such as bytes, and you can't enter those here."
    : "";
  confirm({
    title: "Add an entry",
    subject: [["Map", paragraph(visible(path), "mono")]],
    form: () => [
      key.view(true),
      value.view(true),
      h("label.beside", {}, h("strong", {}, "TTL in seconds"), ttlField),
    ],
    consequence: `Use the same types as the map's other entries, or applications may fail to read the map.${caution}`,
    verb: "Add entry",
    tone: "primary",
    run: async () => {
      if (key.text === "") throw Problem.notDone("enter a key");
      if (!/^([1-9]\d{0,11})?$/.test(seconds))
        throw Problem.notDone(
          "the TTL must be a positive whole number of seconds, or empty for no expiration",
        );
      const query = { key: key.json(), json_key: "true", ttl_ms: seconds ? `${seconds}000` : null };
      await writeIf(
        at("maps/entry", path),
        { method: "PUT", query, body: value.json(), version: null },
        "The map already has this key. Choose another key, or edit the existing entry.",
      );
      return "Entry added.";
    },
  });
}

/**
 * @param {string} path
 * @param {Entry} entry
 */
function askToEdit(path, entry) {
  const { form, request } = editExisting(entry.value);
  const caution = entry.is_lossy
    ? " This value contains types that JSON doesn't have, such as bytes. They are lost if you allow the type to change."
    : "";
  confirm({
    title: "Edit entry",
    subject: subject(path, entry),
    form,
    consequence: EDIT_ADVICE + caution,
    verb: "Save",
    tone: "primary",
    run: async () => {
      const { body, query } = request();
      await write(path, entry, { method: "PUT", query: { ...query, keep_ttl: "true" }, body });
      return "Entry saved.";
    },
  });
}

/**
 * @param {string} path
 * @param {Entry} entry
 */
function askToDelete(path, entry) {
  confirm({
    title: "Delete this entry?",
    subject: [...subject(path, entry), ["Value", paragraph(entry.value, "mono", 300)]],
    consequence: "You can't undo this.",
    verb: "Delete",
    run: async () => {
      await write(path, entry, { method: "DELETE" });
      return "Entry deleted.";
    },
  });
}
