// Finds the entries of a map whose keys match what the user typed.

import { at, call } from "../data/api.js";
import { compact, stringIn } from "../data/json.js";
import { usePoll } from "../data/poll.js";

const PAGE = 50;
/**
 * The gateway closes a map after 10 seconds without a read. Poll more often than that, because closing and
 * reopening the map both write to the log.
 */
const PAUSE_MS = 5000;

/**
 * Polls one page of the entries that match `filter`.
 *
 * The filter matches the string keys that start with it. It may have the quotes and escapes that the table
 * shows. If it is other JSON, such as `7` or `[1, "a"]`, it also matches exactly that key.
 * @param {string} path
 * @param {string} filter
 * @param {string | undefined} page
 */
export function useEntries(path, filter, page) {
  const json = compact(filter);
  // The closing quote is missing while the user is still typing.
  const quoted = json ?? compact(`${filter}"`);
  const prefix = filter ? ((quoted && stringIn(quoted)) ?? filter) : null;
  const exact = json && stringIn(json) === undefined && !page ? json : undefined;
  return usePoll(`entries ${JSON.stringify([path, filter, page])}`, PAUSE_MS, async (signal) => {
    /** @type {(query: import("../data/api.js").Query) => Promise<EntryPage>} */
    const read = (query) =>
      call(at("maps/entries", path), { query, signal, raw: ["key", "value", "version"] });
    const found = await read({ prefix, page, limit: PAGE });
    if (exact) {
      const { entries } = await read({ from: exact, json_key: "true", limit: 1 });
      found.entries.unshift(...entries.filter(({ key }) => key === exact));
    }
    return found;
  });
}
