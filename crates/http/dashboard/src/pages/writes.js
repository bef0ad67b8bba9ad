// The requests that map entries and values have in common.

import { at, call, Problem } from "../data/api.js";
import { checkExists } from "../data/catalog.js";

/** @import { Options, Query } from "../data/api.js" */

export const EDIT_ADVICE =
  "Applications see the new value immediately, so make sure that they can still read it. Saving keeps the TTL.";

/**
 * Returns the remaining TTL in milliseconds, or `null` if there is none.
 *
 * Reading a TTL adds an entry to the cluster's log, so only call this when the user asks for something.
 * @param {string} route
 * @param {Query} query
 * @param {string} ifMissing the error message to use if there is no such entry or value
 * @returns {Promise<number | null>}
 */
export async function timeToLive(route, query, ifMissing) {
  try {
    const { ttl_ms } = await call(route, { query });
    return ttl_ms;
  } catch (error) {
    if (!(error instanceof Problem) || !error.isFinal || [401, 403].includes(error.status)) throw error;
    if (error.status === 404) throw Problem.notDone(ifMissing);
    // Resources created by 0.1.0 don't support TTLs, so they reject the request.
    return null;
  }
}

/**
 * Sends a conditional write to an existing resource, and explains a failed condition with `conflict`.
 * @param {import("../data/writer.js").Writer} writer
 * @param {string} route
 * @param {string} path
 * @param {Options} options
 * @param {string} conflict
 */
export async function writeIf(writer, route, path, options, conflict) {
  // Some conditions also hold in a new resource, such as that a key is absent or a counter is 0.
  await checkExists(path);
  try {
    await writer.send(at(route, path), options);
  } catch (error) {
    if (!(error instanceof Problem) || error.code !== "condition-failed") throw error;
    const ownChange =
      "this attempt changed nothing, because the data has changed since you opened this dialog";
    throw Problem.notDone(writer.isInDoubt ? ownChange : conflict);
  }
}

/** @param {string} noun */
export function changedMeanwhile(noun) {
  return (
    `Nothing was changed, because another client updated or removed the ${noun} first. ` +
    "Close this dialog to see its current state."
  );
}
