// The entries of a map: their time to live, and changes, which need the version that was shown.

import { at, call, Problem } from "../data/api.js";
import { indented } from "../data/json.js";
import { usePoll } from "../data/poll.js";
import { h } from "../dom.js";
import { duration } from "../format.js";
import { useState } from "../live.js";
import { button } from "../parts/blocks.js";
import { confirm } from "../parts/dialog.js";
import { paragraph, visible } from "../parts/text.js";

/** @typedef {EntryPage["entries"][number]} Entry */

/** Each entry's time to live takes a request, so these reads do not follow the map's events. */
const TTL_PAUSE_MS = 5000;

/**
 * Returns the time to live of the shown entries as text, by key. A new entry lacks it until the next round.
 * @param {string} path
 * @param {string} listing Identifies the page and the filter.
 * @param {Entry[]} entries
 */
export function useTimesToLive(path, listing, entries) {
  const shown = useState(`shown ${path}`, { entries });
  shown.entries = entries;
  const poll = usePoll(`ttl ${path} ${listing}`, TTL_PAUSE_MS, async (signal) => {
    /** @type {Map<RawJson, string>} */
    const times = new Map();
    // One at a time, so that the browser has connections left for the status.
    for (const entry of shown.entries) times.set(entry.key, duration(await timeToLive(path, entry, signal)));
    return times;
  });
  return poll.error ? undefined : poll.data;
}

/**
 * @param {string} path
 * @param {Entry} entry
 */
export function entryActions(path, entry) {
  const key = visible(entry.key, 80);
  const obstacle =
    entry.is_lossy && "JSON can't keep this value, such as NaN or a tuple as a key. Change it in a program.";
  return h(
    "div.tools",
    {},
    button("Edit", () => askToEdit(path, entry), { name: `Edit entry ${key}`, obstacle }),
    button("Delete", () => askToDelete(path, entry), { name: `Delete entry ${key}` }),
  );
}

/**
 * @param {string} path
 * @param {Entry} entry
 * @returns {[string, import("../dom.js").View][]}
 */
function subject(path, { key, version }) {
  return [
    ["Map", paragraph(visible(path), "mono")],
    ["Key", paragraph(visible(key), "mono")],
    ["Version", paragraph(String(version))],
  ];
}

/**
 * @param {string} path
 * @param {Entry} entry
 * @param {import("../data/api.js").Options} options
 */
async function write(path, { key, version }, options) {
  const query = { key, json_key: "true", ...options.query };
  try {
    await call(at("maps/entry", path), { ...options, query, version });
  } catch (error) {
    if (!(error instanceof Problem && error.code === "condition-failed")) throw error;
    const detail =
      "another client has changed or removed the entry, so nothing was done: close this, and look again";
    throw new Problem({ status: 412, detail, effect: "not-done" });
  }
}

/**
 * Returns the time that an entry has left. A write without it would let the entry stay for ever.
 * @param {string} path
 * @param {Entry} entry
 * @param {AbortSignal} [signal]
 * @returns {Promise<number | null>}
 */
async function timeToLive(path, { key }, signal) {
  try {
    const { ttl_ms } = await call(at("maps/ttl", path), { query: { key, json_key: "true" }, signal });
    return ttl_ms === null ? null : Math.max(ttl_ms, 1);
  } catch (error) {
    // The write reports a missing entry. A map of the first release has no such times.
    if (error instanceof Problem && error.isFinal) return null;
    throw error;
  }
}

/**
 * @param {string} path
 * @param {Entry} entry
 */
function askToEdit(path, entry) {
  const field = { label: "Value as JSON", text: indented(entry.value) };
  confirm({
    title: "Edit this entry?",
    subject: subject(path, entry),
    field,
    consequence:
      "Programs must still be able to read the value, so keep its fields and types. Its time to live stays.",
    verb: "Save",
    run: async () => {
      const query = { ttl_ms: await timeToLive(path, entry) };
      await write(path, entry, { method: "PUT", query, body: field.text });
      return "The entry is saved.";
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
    consequence: "Its value is lost for good.",
    verb: "Delete",
    run: async () => {
      await write(path, entry, { method: "DELETE" });
      return "The entry is deleted.";
    },
  });
}
