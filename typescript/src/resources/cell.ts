// What a map's entry and a single value have in common.

import { Conflict } from "../errors.js";
import type { CallOptions } from "../link.js";
import type { Query, Reply, Request } from "../net/request.js";
import { checkFunction } from "../sessions/guard.js";
import { backoff, duration, now, sleep } from "../time.js";
import type { Codec } from "../values/codec.js";
import { Original } from "../values/original.js";
import type { Json } from "../values/tagged.js";
import type { Handle } from "./handle.js";
import { type Effect, nameOf, type Place, timed, type Within } from "./transaction.js";

export interface TtlOptions {
  /** After how many milliseconds the value expires. */
  ttl?: number | undefined;
}

export interface WriteOptions extends TtlOptions, CallOptions {}

export interface Versioned<V> {
  value: V;
  /** Increases with every write. */
  version: number;
}

/** Computes a new value from the current one. It may run several times, and must not be `async`. */
export type Change<V> = (current: V | undefined) => V;

export function isOk(reply: Reply): boolean {
  return reply.isOk;
}

export function ttlOf(reply: Reply): number | undefined {
  return reply.isOk ? (reply.as("Lifetime").ttl_ms ?? Infinity) : undefined;
}

export function lifetime(ttl: number): { ttl_ms: number | null } {
  if (typeof ttl !== "number") throw new RangeError("`ttl` must be a number of milliseconds, or `Infinity`");
  return { ttl_ms: ttl === Infinity ? null : duration("ttl", ttl, 1) };
}

function versionOf(reply: Reply): number {
  // A proxy that compresses the response may add a prefix or a suffix to the ETag.
  return Number(/\d+/.exec(reply.header("etag") ?? "")?.[0]);
}

/** Returns the header that requires a version, or an absent value. */
function unchanged(version: number | "absent"): Record<string, string> {
  return version === "absent" ? { "if-none-match": "*" } : { "if-match": `"${version}"` };
}

export class Cell<V> {
  readonly #route: string;
  readonly #ttlRoute: string;
  readonly #query: Query;

  constructor(
    private readonly handle: Handle,
    private readonly codec: Codec<V>,
    key?: Json,
  ) {
    this.#route = (key === undefined ? "values/value" : "maps/entry") + handle.path;
    this.#ttlRoute = (key === undefined ? "values/ttl" : "maps/ttl") + handle.path;
    this.#query = key === undefined ? {} : { key: JSON.stringify(key), json_key: true };
  }

  async get(options: CallOptions): Promise<Versioned<V> | undefined> {
    const reply = await this.#read(options);
    return reply.isOk ? { value: this.codec.decode(reply.value), version: versionOf(reply) } : undefined;
  }

  put(value: V, options: WriteOptions): Promise<number> {
    const request = this.#putting(this.codec.encode(value), options);
    return this.handle.link.write(request, options, (reply) => reply.as("Written").version);
  }

  putIf(version: number | "absent", value: V, options: WriteOptions): Promise<boolean> {
    const request = { ...this.#putting(this.codec.encode(value), options), headers: unchanged(version) };
    return this.handle.link.write(request, options, isOk);
  }

  remove(version: number | undefined, options: CallOptions): Promise<boolean> {
    const request = { method: "DELETE", route: this.#route, query: this.#query } as const;
    const condition = version === undefined ? undefined : unchanged(version);
    const accept = ["not-found", "condition-failed"];
    return this.handle.link.write({ ...request, headers: condition, accept }, options, isOk);
  }

  async update(change: Change<V>, options: WriteOptions): Promise<V> {
    const { link } = this.handle;
    checkFunction(change);
    // A caller that has waited for too long competes with the others, as another client would.
    const place = `${this.#route} ${this.#query.key ?? ""}`;
    const leave = await link.updates.take(place, now() + link.settings.timeout, [options.signal]);
    const deadline = now() + link.settings.timeout;
    try {
      for (let failures = 1; ; failures++) {
        try {
          return await this.#updateOnce(change, options);
        } catch (error) {
          if (!(error instanceof Conflict) || now() > deadline) throw error;
        }
        await sleep(backoff(failures), [options.signal]);
      }
    } finally {
      leave?.();
    }
  }

  async ttl(options: CallOptions): Promise<number | undefined> {
    return ttlOf(await this.handle.link.get(this.#ttlRoute, this.#query, options, "not-found"));
  }

  setTtl(ttl: number, options: CallOptions): Promise<boolean> {
    const request = {
      method: "PUT",
      route: this.#ttlRoute,
      query: this.#query,
      body: lifetime(ttl),
    } as const;
    return this.handle.link.write({ ...request, accept: ["not-found"] }, options, isOk);
  }

  #read(options: CallOptions): Promise<Reply> {
    return this.handle.link.get(this.#route, this.#query, options, "not-found");
  }

  #putting(body: Json, { ttl }: TtlOptions, keepsTtl = false): Request {
    const query = { ...this.#query, ttl_ms: duration("ttl", ttl, 1), keep_ttl: keepsTtl || undefined };
    return { method: "PUT", route: this.#route, query, body, accept: ["condition-failed"] };
  }

  async #updateOnce(change: Change<V>, options: WriteOptions): Promise<V> {
    const old = await this.#read(options);
    const original = old.isOk ? new Original(this.codec, old.value) : undefined;
    const value = change(original?.value);
    const body = original ? original.replacedBy(value) : this.codec.encode(value);
    const request = this.#putting(body, options, old.isOk && options.ttl === undefined);
    request.headers = unchanged(old.isOk ? versionOf(old) : "absent");
    return this.handle.link.write(request, options, (reply) => {
      if (!reply.isOk)
        throw new Conflict(`another client kept changing ${this.handle.path} during an update`);
      return this.codec.decodeResult(body);
    });
  }
}

/** A map's entry or a single value in a transaction. */
export class CellWithin<V> {
  readonly place: Place;

  constructor(
    private readonly within: Within,
    private readonly codec: Codec<V>,
    key?: Json,
  ) {
    this.place = { kind: key === undefined ? "value" : "map", path: within.path, key };
  }

  async get(): Promise<V | undefined> {
    await this.within.transaction.load([this.place]);
    return this.peek();
  }

  /** Returns the value once it is loaded, and remembers it in case the transaction writes it back. */
  peek(): V | undefined {
    const stored = this.within.transaction.peek(this.place);
    if (stored === undefined) return undefined;
    const original = new Original(this.codec, stored);
    this.within.transaction.contentsOf(this.place.path).originals.set(nameOf(this.place.key), original);
    return original.value;
  }

  put(value: V, { ttl }: TtlOptions, keepsTtl = false): Json {
    const { path, key } = this.place;
    const original = this.within.transaction.contentsOf(path).originals.get(nameOf(key));
    const json = original ? original.replacedBy(value) : this.codec.encode(value);
    const fields = { path, value: json, ttl: timed("ttl", ttl), keep_ttl: keepsTtl || undefined };
    const effect: Effect =
      key === undefined ? { op: "value set", ...fields } : { op: "map put", key, ...fields };
    this.within.write(effect, key, json);
    return json;
  }

  async update(change: Change<V>, options: TtlOptions): Promise<V> {
    await this.within.transaction.load([this.place]);
    // Nothing is awaited from here on, so concurrent updates can't overwrite each other.
    return this.codec.decode(this.put(change(this.peek()), options, options.ttl === undefined));
  }
}
