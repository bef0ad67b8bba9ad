import { NotAcquired } from "../errors.js";
import type { CallOptions, Link } from "../link.js";
import type { Query } from "../net/request.js";
import type { WaitOptions } from "../sessions/guard.js";
import { duration, endOfWait, ignore, now, sleep } from "../time.js";
import { Turns } from "../turns.js";
import type { Wire } from "../wire.js";
import { Handle } from "./handle.js";

/**
 * The most callers that wait in the cluster with one key. Each needs a connection, so others wait locally.
 */
const WAITERS = 32;
/** How long a request offers to wait beyond its expected turn, which limits the wait for a frozen server. */
const SPARE_WAIT = 30_000;
/** The server's limit for one request's wait. */
const LONGEST_WAIT = 3_600_000;

export interface Rate {
  /** How many permits each key gets in each period. */
  limit: number;
  /** The period, in milliseconds. */
  period: number;
  /** How many permits a key can save up. The default is `limit`. */
  burst?: number | undefined;
}

export interface CostOptions extends CallOptions {
  /** How many permits to take. The default is 1. */
  cost?: number | undefined;
}

/** A decision is an object, so it is truthy even if it is a rejection: test its `isPermitted`. */
export interface Decision {
  isPermitted: boolean;
  /** The permits that the key has left. */
  remaining: number;
  /** After how many milliseconds the same call would be permitted. */
  retryAfter: number;
  /** After how many milliseconds the key has its whole burst again, if it makes no further calls. */
  fullAfter: number | undefined;
}

export interface JointDecision {
  isPermitted: boolean;
  retryAfter: number;
  /** What each limit would have decided alone, in the order of the request. */
  limits: Decision[];
}

export type Limit = readonly [limiter: RateLimiter, key: string, cost?: number];

function decisionOf({ permitted, remaining, retry_after_ms, full_after_ms }: Wire["RateDecision"]): Decision {
  return { isPermitted: permitted, remaining, retryAfter: retry_after_ms, fullAfter: full_after_ms };
}

function checkedKey(key: string): string {
  // All callers that pass `undefined` by mistake would otherwise share one limit.
  if (typeof key !== "string" || !key.isWellFormed())
    throw new TypeError("a rate limiter's key must be a string");
  return key;
}

/** Limits how often each key, such as a tenant, may do something across all instances of your service. */
export class RateLimiter extends Handle {
  readonly #rate: { limit: number; period_ms: number; burst: number };
  readonly #waiters = new Turns(WAITERS);

  /** @internal */
  constructor(link: Link, path: string, { limit, period, burst = limit }: Rate) {
    super(link, path);
    if (![limit, burst].every((count) => Number.isSafeInteger(count) && count > 0)) {
      throw new RangeError("`limit` and `burst` must be positive integers");
    }
    this.#rate = { limit, period_ms: duration("period", period || NaN, 1), burst };
  }

  /** Takes permits from up to 16 limits at once, or from none if one lacks them. This never waits. */
  static async tryAcquireAll(limits: readonly Limit[], options: CallOptions = {}): Promise<JointDecision> {
    const link = limits[0]?.[0].link;
    if (!link || limits.some(([limiter]) => limiter.link !== link)) {
      throw new TypeError("pass at least one limit, and use the same client for all of them");
    }
    const body = { limits: limits.map(([it, key, cost]) => ({ path: it.path, ...it.#query(key, cost) })) };
    const request = { method: "POST", route: "rate-limiters/acquire-all", body, hasPlainKey: true } as const;
    return link.write(request, options, (reply) => {
      const { permitted, retry_after_ms, limits } = reply.as("JointRateDecision");
      return { isPermitted: permitted, retryAfter: retry_after_ms, limits: limits.map(decisionOf) };
    });
  }

  /** Takes permits if the key has enough, without waiting. */
  async tryAcquire(key: string, options: CostOptions = {}): Promise<Decision> {
    return this.#ask(this.#query(key, options.cost), options, 0);
  }

  /**
   * Waits for permits, in the order of arrival.
   *
   * @throws NotAcquired as soon as it is clear that they won't be available within the `timeout`.
   */
  async acquire(key: string, options: CostOptions & WaitOptions = {}): Promise<void> {
    const query = this.#query(key, options.cost);
    const until = endOfWait(options.timeout);
    const leave = await this.#waiters.take(key, until, [options.signal]);
    try {
      for (let turn = 0; leave && (turn === 0 || now() + turn <= until);) {
        // Offer to wait for the whole turn. With short polls, a large cost could be overtaken forever.
        const longest = Math.min(turn + SPARE_WAIT, LONGEST_WAIT);
        const { isPermitted, retryAfter } = await this.#ask(query, options, until, longest);
        if (isPermitted) return;
        turn = Math.max(1, retryAfter);
        if (turn > LONGEST_WAIT && now() + turn <= until) await sleep(SPARE_WAIT, [options.signal]);
      }
    } finally {
      leave?.();
    }
    throw new NotAcquired(`the rate limiter at ${this.path} has no permits within ${options.timeout} ms`);
  }

  /** Returns what `tryAcquire` would decide, without taking permits. */
  async peek(key: string, options: CostOptions = {}): Promise<Decision> {
    const reply = await this.link.get(
      `rate-limiters/peek${this.path}`,
      this.#query(key, options.cost),
      options,
    );
    return decisionOf(reply.as("RateDecision"));
  }

  /**
   * Corrects the cost of a permitted call. Unused permits are returned, and later calls wait out an overrun.
   */
  async settle(
    key: string,
    cost: { estimated: number; actual: number },
    options: CallOptions = {},
  ): Promise<void> {
    const query = { key: checkedKey(key), ...this.#rate, estimated: cost.estimated, actual: cost.actual };
    await this.link.write(
      { method: "POST", route: `rate-limiters/settle${this.path}`, query },
      options,
      ignore,
    );
  }

  /** Gives a key its whole burst again. */
  async reset(key: string, options: CallOptions = {}): Promise<void> {
    const query = { key: checkedKey(key) };
    await this.link.write(
      { method: "POST", route: `rate-limiters/reset${this.path}`, query },
      options,
      ignore,
    );
  }

  #query(key: string, cost = 1): Query {
    if (!Number.isInteger(cost) || cost < 1 || cost > this.#rate.burst) {
      throw new RangeError(
        `\`cost\` must be an integer from 1 to the limiter's burst of ${this.#rate.burst}`,
      );
    }
    return { key: checkedKey(key), ...this.#rate, cost };
  }

  #ask(query: Query, options: CallOptions, until: number, longest = 0): Promise<Decision> {
    const wait = until > now() ? () => Math.min(until - now(), longest) : undefined;
    const request = {
      method: "POST",
      route: `rate-limiters/acquire${this.path}`,
      query,
      wait,
      until,
    } as const;
    return this.link.write({ ...request, hasPlainKey: true }, options, (it) =>
      decisionOf(it.as("RateDecision")),
    );
  }
}
