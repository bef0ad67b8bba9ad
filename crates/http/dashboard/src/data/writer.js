// Sends the writes of one dialog, so that the user can safely try again after a response was lost.

import { Problem, randomId, send, TIMEOUT_MS } from "./api.js";

/** @import { Options } from "./api.js" */

/** The gateway appends this to an error that isn't specific to one attempt. It is part of the wire format. */
const ABOUT_EARLIER_ATTEMPTS = "; an earlier request with this key may have taken effect";
/** The errors that the idempotency key itself can cause, for example because its record exceeds the quota. */
const KEY_ERRORS = ["full", "limit", "needs-upgrade"];

export class Writer {
  /** The idempotency key of each request whose outcome is unknown. @type {Map<string, string>} */
  #keys = new Map();
  /** Whether an earlier attempt may have taken effect. */
  isInDoubt = false;
  /** Whether the cluster confirmed that an earlier attempt took effect. */
  wasApplied = false;

  /**
   * Sends a write to a route that accepts idempotency keys. If the same write is sent again while its outcome
   * is unknown, it takes effect only once.
   * @param {string} route
   * @param {Options} options
   */
  async send(route, options) {
    const request = JSON.stringify([route, options]);
    const isRetry = this.#keys.has(request);
    const key = this.#keys.get(request) ?? randomId();
    const signal = AbortSignal.timeout(TIMEOUT_MS);
    this.#keys.delete(request);
    try {
      const response = await send(route, { ...options, key, signal });
      this.wasApplied = isRetry && response.headers.has("idempotent-replayed");
      return response;
    } catch (error) {
      const problem = Problem.from(error);
      // An operator must still be able to delete data when the cluster has no space for the key.
      if (!isRetry && KEY_ERRORS.includes(problem.code)) return send(route, { ...options, signal });
      const [cause = "", advice] = problem.message.split(ABOUT_EARLIER_ATTEMPTS);
      problem.message = cause;
      if (!isRetry && advice !== undefined) problem.effect = "not-done";
      problem.isSafeToRepeat = problem.effect === "unknown";
      if (problem.isSafeToRepeat) this.#keys.set(request, key);
      throw problem;
    }
  }
}
