// Repeats a request for as long as the page uses its result and the tab is visible.

import { redraw, running, use } from "../live.js";
import { call, Problem } from "./api.js";

/** How long a request can be in flight before the previous data counts as stale. */
const OVERDUE_MS = 2500;
/** Data is also stale once it is this much older than the poll's usual pause, whatever the reason. */
const LATE_MS = 5000;
/** The pause after a rejected request. It is long because the servers log every denial. */
const AFTER_REFUSAL_MS = 60_000;
/** The minimum pause between two requests. */
const LEAST_PAUSE_MS = 150;
/**
 * The pause after a request is this many times the request's duration, so that polling a large list puts
 * little load on the leader. The result is limited to between 1 and 20 times the poll's usual pause.
 *
 * Only two slow requests in a row lengthen the pause, because a single one has usually just waited for the
 * cluster to recover.
 */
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
  #lastDuration = 0;
  #isDue = false;
  #wake = () => {};
  #abort = new AbortController();

  /**
   * @param {(signal: AbortSignal, poll: Poll<T>) => Promise<T>} load
   * @param {number} pauseMs
   * @param {number} restraint
   */
  constructor(load, pauseMs, restraint) {
    /** The usual pause between requests, which `load` may change. */
    this.pauseMs = pauseMs;
    const { signal } = this.#abort;
    document.addEventListener("visibilitychange", () => this.#wake(), { signal });
    this.#run(load, restraint);
  }

  /** When the data arrived, in Unix milliseconds. */
  get readAt() {
    return Date.now() - (performance.now() - this.loadedAt);
  }

  get isLoading() {
    return this.#openSince !== undefined;
  }

  /** Whether the data may be out of date, because it is old, or the latest request failed or is overdue. */
  get isStale() {
    const isOverdue = performance.now() - (this.#openSince ?? Infinity) > OVERDUE_MS;
    const isOld = performance.now() - this.loadedAt > this.pauseMs + LATE_MS;
    return this.data !== undefined && (this.error !== undefined || isOverdue || isOld);
  }

  /** Records that a long request is making progress, so that it doesn't count as overdue. */
  noteProgress() {
    this.#openSince = performance.now();
    redraw();
  }

  /** Schedules another request soon, even if one is already in flight. */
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
   * @param {number} restraint
   */
  async #run(load, restraint) {
    const { signal } = this.#abort;
    while (!signal.aborted) {
      if (document.hidden) {
        await this.#sleep(AFTER_REFUSAL_MS);
        continue;
      }
      const begun = performance.now();
      this.#openSince = begun;
      this.#isDue = false;
      let pause;
      try {
        this.data = await load(signal, this);
        this.error = undefined;
        this.loadedAt = performance.now();
        const duration = Math.min(this.loadedAt - begun, this.#lastDuration);
        this.#lastDuration = this.loadedAt - begun;
        pause = Math.max(this.pauseMs, Math.min(restraint * duration, 20 * this.pauseMs));
      } catch (error) {
        this.error = Problem.from(error);
        pause = this.error.isFinal ? AFTER_REFUSAL_MS : 1000;
      }
      this.#openSince = undefined;
      // Always pause briefly, even if a refresh is due, because a busy map's events request one constantly.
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

/** Refreshes every poll that the page is using, and reconnects the streams that were rejected. */
export function refreshAll() {
  for (const source of running()) source.refresh?.();
}
