// Repeats a request while the page uses its answer and the tab is visible.

import { redraw, running, use } from "../live.js";
import { call, Problem } from "./api.js";

/** Time for which a request may be open before the data counts as stale. */
const OVERDUE_MS = 2500;
/** Pause after a refusal. The servers log each denial. */
const AFTER_REFUSAL_MS = 60_000;
/** Shortest pause between two requests. */
const LEAST_PAUSE_MS = 150;
/** A pause is this many times as long as its request, so that a large list costs the leader little. */
const RESTRAINT = 8;

/** @template T */
export class Poll {
  /** @type {T | undefined} */
  data;
  /** @type {Problem | undefined} */
  error;
  loadedAt = 0;
  /** @type {number | undefined} */
  #openSince;
  #isDue = false;
  #wake = () => {};
  #abort = new AbortController();

  /**
   * @param {(signal: AbortSignal, poll: Poll<T>) => Promise<T>} load
   * @param {number} pauseMs
   * @param {number} restraint
   */
  constructor(load, pauseMs, restraint) {
    const { signal } = this.#abort;
    document.addEventListener("visibilitychange", () => this.#wake(), { signal });
    this.#run(load, pauseMs, restraint);
  }

  get isLoading() {
    return this.#openSince !== undefined;
  }

  /** Whether there is data that a later request has failed to confirm. */
  get isStale() {
    const isOverdue = performance.now() - (this.#openSince ?? Infinity) > OVERDUE_MS;
    return this.data !== undefined && (this.error !== undefined || isOverdue);
  }

  /** Tells that a long request makes progress. */
  noteProgress() {
    this.#openSince = performance.now();
    redraw();
  }

  /** Asks again soon, also if a request is open now. */
  refresh() {
    this.#isDue = true;
    this.#wake();
  }

  stop() {
    this.#abort.abort();
    this.#wake();
  }

  /**
   * @param {(signal: AbortSignal, poll: Poll<T>) => Promise<T>} load
   * @param {number} pauseMs
   * @param {number} restraint
   */
  async #run(load, pauseMs, restraint) {
    const { signal } = this.#abort;
    while (!signal.aborted) {
      if (document.hidden) {
        await this.#sleep(AFTER_REFUSAL_MS);
        continue;
      }
      const begun = performance.now();
      this.#openSince = begun;
      this.#isDue = false;
      let pause = pauseMs;
      try {
        this.data = await load(signal, this);
        this.error = undefined;
        this.loadedAt = performance.now();
        pause = Math.max(pauseMs, Math.min(restraint * (this.loadedAt - begun), 20 * pauseMs));
      } catch (error) {
        this.error = Problem.from(error);
        pause = this.error.isFinal ? AFTER_REFUSAL_MS : 1000;
      }
      this.#openSince = undefined;
      // The events of a busy map ask for a refresh all the time.
      const least = Math.min(pause, Math.max(LEAST_PAUSE_MS, performance.now() - begun), 1000);
      redraw();
      await new Promise((resolve) => setTimeout(resolve, least));
      if (!this.#isDue && !signal.aborted) await this.#sleep(pause - least);
    }
  }

  /** @param {number} ms */
  #sleep(ms) {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, ms);
      this.#wake = () => {
        clearTimeout(timer);
        resolve(undefined);
      };
    });
  }
}

/**
 * @template T
 * @param {string} key
 * @param {number} pauseMs
 * @param {(signal: AbortSignal, poll: Poll<T>) => Promise<T>} load
 */
export function usePoll(key, pauseMs, load, restraint = RESTRAINT) {
  return use(key, () => new Poll(load, pauseMs, restraint));
}

/**
 * Polls one route.
 * @param {string} route
 * @param {number} pauseMs
 * @param {import("./api.js").Options} options
 * @returns {Poll<any>}
 */
export function useRoute(route, pauseMs, options = {}) {
  const key = `${route} ${JSON.stringify(options.query)}`;
  return usePoll(key, pauseMs, (signal) => call(route, { ...options, signal }));
}

/** Reads all that the page shows again. */
export function refreshAll() {
  for (const source of running()) {
    if (source instanceof Poll) source.refresh();
  }
}
