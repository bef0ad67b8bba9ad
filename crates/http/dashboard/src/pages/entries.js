// Editing and deleting the entries of a map.

import { at, Problem } from "../data/api.js";
import { h } from "../dom.js";
import { duration } from "../format.js";
import { redraw, useState } from "../live.js";
import { button } from "../parts/blocks.js";
import { confirm, explain, report } from "../parts/dialog.js";
import { editExisting } from "../parts/editor.js";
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
 * @param {import("../data/writer.js").Writer} writer
 * @param {string} path
 * @param {Entry} entry
 * @param {import("../data/api.js").Options} options
 */
function write(writer, path, entry, options) {
  const query = { ...keyOf(entry), ...options.query };
  return writeIf(
    writer,
    "maps/entry",
    path,
    { ...options, query, version: entry.version },
    changedMeanwhile("entry"),
  );
}

/**
 * @param {string} path
 * @param {Entry} entry
 */
function askToEdit(path, entry) {
  const { form, doubts, request } = editExisting(entry.value);
  const caution = entry.is_lossy
    ? " This value contains types that JSON doesn't have, such as bytes. They are lost if you allow the type to change."
    : "";
  confirm({
    title: "Edit entry",
    subject: subject(path, entry),
    form,
    doubts,
    consequence: EDIT_ADVICE + caution,
    verb: "Save",
    tone: "primary",
    run: async (writer) => {
      const { body, query } = request();
      await write(writer, path, entry, { method: "PUT", query: { ...query, keep_ttl: "true" }, body });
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
    run: async (writer) => {
      await write(writer, path, entry, { method: "DELETE" });
      return "Entry deleted.";
    },
  });
}
