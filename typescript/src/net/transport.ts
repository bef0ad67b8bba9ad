// Sends requests to the cluster, with retries and failover.

import { Closed, NotDone, Unavailable } from "../errors.js";
import { backoff, now, sleep, throwIfAborted } from "../time.js";
import { Turns } from "../turns.js";
import { Credentials } from "./credentials.js";
import { Endpoint, type Failure } from "./endpoint.js";
import { Reply, type Request, targetOf } from "./request.js";
import type { Settings } from "./settings.js";

/** The timeout of the first attempt. It grows after each timeout, to allow for a slow cluster. */
export const ATTEMPT_TIME = 2000;
/** The longest that a server holds one long poll. */
export const POLL_TIME = 10_000;
/** The most attempts in flight for each of reads, writes and the client's own requests. Waits don't count. */
const CONNECTIONS = 64;
/** By default, a server rejects a longer path and query. */
const TARGET_BYTES = 64 * 1024;
/** The least time between two warnings about the same lasting problem. */
const WARNING_INTERVAL = 20_000;
/** What a proxy responds while it has no route to the cluster. */
const NO_ROUTE = [302, 303, 307, 404, 405, 421];
/** The cluster's final decisions on a write, which also cover all earlier attempts. */
const VERDICTS = ["not-found", "condition-failed", "refused", "fenced", "wrong-kind", "lost"];

/**
 * Returns the `wait` of a long poll that ends at `until`. A frozen server looks like one that is holding the
 * request, so each attempt only gets a third of the remaining time.
 */
export function pollUntil(until: number, longest = POLL_TIME): () => number {
  return () => Math.min(longest, until - now(), Math.max(1000, (until - now()) / 3));
}

export class Transport {
  isClosed = false;
  readonly #endpoints: Endpoint[];
  readonly #credentials: Credentials;
  readonly #process: string;
  readonly #connections = new Turns(CONNECTIONS);
  #current: Endpoint;
  /** Whether the cluster has ever responded, which shows that the settings are right. */
  #hasReachedCluster = false;
  #warnedAt = -Infinity;

  constructor(
    readonly settings: Settings,
    readonly warn: (message: string) => void,
  ) {
    this.#endpoints = settings.urls.map((url) => new Endpoint(url));
    this.#current = this.#at(Math.floor(Math.random() * settings.urls.length));
    this.#credentials = new Credentials(settings, (message) => this.warnRarely(message));
    this.#process = new URLSearchParams({ ...settings.process, pid: `${settings.process.pid}` }).toString();
  }

  /**
   * Returns the deadline of a call whose wait ends at `until`. It allows for an attempt at a second server.
   */
  deadlineOf(until: number): number {
    return until > now() ? until + 1.5 * ATTEMPT_TIME : now() + this.settings.timeout;
  }

  /**
   * Tries one server after another, until one gives a final response or the deadline passes. If a write
   * fails, its `isInDoubt` overrides what the error says about the effect.
   */
  async send(
    request: Request,
    deadline = now() + this.settings.timeout,
    attemptTime = ATTEMPT_TIME,
  ): Promise<Reply> {
    const { body } = request;
    const content = typeof body === "bigint" ? String(body) : (JSON.stringify(body) as string | undefined);
    const causes = new Map<string, string>();
    let endpoint = request.endpoint;
    let rejections = 0;
    const kind = request.write ? "writes" : request.isBackground ? "own" : "reads";
    for (let failures = 1; now() < deadline; failures++) {
      const isLimited = !request.wait && !request.route.startsWith("sessions");
      const leave = isLimited ? await this.#connections.take(kind, deadline, request.signals) : null;
      if (leave === undefined) break;
      let outcome;
      try {
        endpoint ??= this.#current;
        outcome = await this.#attempt(endpoint, request, content, deadline, attemptTime);
      } finally {
        leave?.();
      }
      let pause = backoff(failures);
      if (outcome instanceof Reply) {
        if (this.#isFinal(request, outcome)) return outcome;
        causes.set(endpoint.url, outcome.detail);
        if (outcome.status === 429) pause += 1000 * (Number(outcome.header("retry-after")) || 0);
      } else {
        throwIfAborted(request.signals);
        // If the deadline cut this attempt short, the previous cause says more.
        if (now() < deadline || !causes.has(endpoint.url)) causes.set(endpoint.url, outcome.cause);
        if (outcome.isTimeout) attemptTime *= 1.5;
        rejections = outcome.isRejected && !this.#hasReachedCluster ? rejections + 1 : 0;
        if (rejections > 2 * this.#endpoints.length) {
          const advice = "check the URL, `ca`, `cert` and `key`";
          throw new NotDone(`the TLS handshake with ${endpoint.url} failed (${outcome.cause}): ${advice}`);
        }
      }
      endpoint = this.avoid(endpoint);
      await sleep(Math.min(pause, deadline - now()), request.signals, request.isBackground);
    }
    const tried =
      [...causes].map(([url, cause]) => `${url}: ${cause}`).join("; ") || "too many calls at once";
    const advice = this.#hasReachedCluster ? "" : ". Each URL must be a server's `--http` address";
    throw new Unavailable(
      `${request.method} ${request.route}: no server handled it in time (${tried})${advice}`,
    );
  }

  /** Steers new attempts away from a server that failed, and returns the one to try next. */
  avoid(endpoint: Endpoint): Endpoint {
    endpoint.avoid();
    const next = this.#at(this.#endpoints.indexOf(endpoint) + 1);
    if (this.#current === endpoint) this.#current = next;
    return next;
  }

  warnRarely(message: string): void {
    if (now() < this.#warnedAt + WARNING_INTERVAL) return;
    this.#warnedAt = now();
    this.warn(message);
  }

  close(): void {
    this.isClosed = true;
    for (const endpoint of this.#endpoints) endpoint.close();
  }

  #at(position: number): Endpoint {
    return this.#endpoints[position % this.#endpoints.length] as Endpoint;
  }

  async #attempt(
    endpoint: Endpoint,
    request: Request,
    content: string | undefined,
    deadline: number,
    attemptTime: number,
  ): Promise<Reply | Failure> {
    const { write } = request;
    if (this.isClosed) throw new Closed("the client is closed");
    throwIfAborted(request.signals);
    write?.check();
    const wait = Math.max(0, Math.ceil(request.wait?.() ?? 0));
    const target = targetOf(request, wait);
    if (target.length > TARGET_BYTES) {
      throw new NotDone("the path, key or headers are too long to fit in a URL", { code: "too-large" });
    }
    const identity = (write?.isInDoubt ? write.identity : undefined) ?? this.#credentials.current();
    const headers: Record<string, string> = { "atomix-process": this.#process, ...request.headers };
    if (request.method !== "GET") headers["x-requested-with"] = "atomix-client";
    if (content !== undefined) headers["content-type"] = "application/json";
    if (identity.token) headers.authorization = `Bearer ${identity.token}`;
    if (write) {
      headers["idempotency-key"] = write.nextKey();
      write.identity = identity;
    }
    const timeout = Math.max(1, Math.min(deadline - now(), wait + attemptTime));
    const outcome = await endpoint.exchange(request, target, headers, content, identity, timeout);
    if (!(outcome instanceof Reply)) {
      if (write) write.isInDoubt ||= outcome.isSent;
      return outcome;
    }
    if (write && outcome.problem?.code === "stale-number" && !write.isInDoubt) {
      write.renumber();
      return this.#attempt(endpoint, request, content, deadline, attemptTime);
    }
    if (write) write.isInDoubt ||= outcome.isOk || outcome.leavesDoubt;
    const hasBody = outcome.text !== "" || request.isStream;
    if (outcome.isOk && hasBody && !/json|event-stream/.test(outcome.header("content-type") ?? "")) {
      outcome.message.destroy();
      return { cause: "the response isn't from Atomix", isSent: true, isTimeout: false, isRejected: false };
    }
    return outcome;
  }

  /** Returns whether the caller gets this reply, or `false` to try again. Throws a final error. */
  #isFinal(request: Request, reply: Reply): boolean {
    const { write, accept } = request;
    const code = reply.problem?.code;
    this.#hasReachedCluster ||= reply.isOk || (code !== undefined && code !== "no-route");
    if (reply.isOk) return true;
    const isVerdict = code !== undefined && VERDICTS.includes(code) && !reply.leavesDoubt;
    if (write && (isVerdict || reply.problem?.effect === "done")) write.isInDoubt = false;
    const isAccepted = accept?.some((it) => it === code || it === reply.problem?.reason);
    if (isAccepted && !write?.isInDoubt) return true;
    const isUnrouted = this.#hasReachedCluster && !code && NO_ROUTE.includes(reply.status);
    if (reply.isTransient || isUnrouted) return false;
    throw reply.toError(request);
  }
}
