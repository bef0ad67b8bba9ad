// Sets and multimaps. A multimap is a set of pairs, so the two share their routes' forms.

import { ResultLost } from "../errors.js";
import type { CallOptions, Link } from "../link.js";
import { ignore } from "../time.js";
import { type Codec, KeyCodec, type Schema } from "../values/codec.js";
import type { Json } from "../values/tagged.js";
import type { TtlOptions, WriteOptions } from "./cell.js";
import { Handle } from "./handle.js";
import { type Effect, type Row, timed, type Transaction, Within } from "./transaction.js";
import { differences, type Entry, Watch } from "./watch.js";

export type SetEvent<V> = { type: "added" | "removed"; value: V } | { type: "synced" };

function expiry({ ttl }: TtlOptions): { ttl?: string; renew?: boolean } {
  return ttl === undefined ? {} : { ttl: timed("ttl", ttl), renew: true };
}

/** Applies a write to one element, and returns whether the element was present before. */
function change(
  handle: Handle,
  effect: Effect & { key?: unknown; value: unknown },
  options: CallOptions,
): Promise<boolean> {
  const { op, path, key, value } = effect;
  const body = { read: [{ op: op.replace(/ .*/, " contains"), path, key, value }], then: [effect] };
  return handle.link.write({ method: "POST", route: "transactions", body }, options, (reply) => {
    const rows = reply.as("TransactionResult").read as Row[] | null;
    if (!rows) throw new ResultLost(`${path} was changed, but the cluster has dropped the result`);
    return rows[0]?.value === true;
  });
}

async function clear(
  handle: Handle,
  op: "set clear" | "multimap clear",
  options: CallOptions,
): Promise<void> {
  const body = { then: [{ op, path: handle.path }] };
  await handle.link.write({ method: "POST", route: "transactions", body }, options, ignore);
}

async function watch<T>(
  handle: Handle,
  route: string,
  options: CallOptions,
  decode: (entry: Entry) => T,
): Promise<Watch<SetEvent<T>>> {
  const feed = await handle.link.follow(route + handle.path, { sync: true }, options);
  async function* events(): AsyncGenerator<SetEvent<T>, void> {
    for await (const change of differences(feed, ({ key, value }) => JSON.stringify([key, value]))) {
      if (change === "synced") yield { type: "synced" };
      else yield { type: change[1] ? "added" : "removed", value: decode(change[1] ?? change[0] ?? {}) };
    }
  }
  return new Watch(feed, events());
}

/** A set. Two objects are the same value only if their fields are in the same order. */
export class SharedSet<V> extends Handle {
  readonly #codec: Codec<V>;

  /** @internal */
  constructor(link: Link, path: string, schema?: Schema<V>) {
    super(link, path);
    this.#codec = new KeyCodec(this.path, schema);
  }

  /** Adds a value, and returns whether it is new. A `ttl` also applies if it isn't. */
  async add(value: V, options: WriteOptions = {}): Promise<boolean> {
    const effect = { op: "set add", path: this.path, value: this.#codec.encode(value) } as const;
    return !(await change(this, { ...effect, ...expiry(options) }, options));
  }

  /** Removes a value, and returns whether it was present. */
  async remove(value: V, options: CallOptions = {}): Promise<boolean> {
    return change(this, { op: "set remove", path: this.path, value: this.#codec.encode(value) }, options);
  }

  async has(value: V, options: CallOptions = {}): Promise<boolean> {
    const query = { value: JSON.stringify(this.#codec.encode(value)) };
    return (await this.link.get(`sets/value${this.path}`, query, options, "not-found")).isOk;
  }

  async size(options: CallOptions = {}): Promise<number> {
    return Number((await this.link.get(`sets/count${this.path}`, {}, options)).text);
  }

  async clear(options: CallOptions = {}): Promise<void> {
    await clear(this, "set clear", options);
  }

  /** Yields the values. They are read in pages, so they aren't a snapshot. */
  async *values(options: CallOptions = {}): AsyncGenerator<V, void> {
    for await (const { value } of this.pages("sets/values", {}, options)) yield this.#codec.decode(value);
  }

  /** Reports the values and their changes, in the same way as `SharedMap.watch`. */
  async watch(options: CallOptions = {}): Promise<Watch<SetEvent<V>>> {
    return watch(this, "sets/events", options, ({ value }) => this.#codec.decode(value));
  }

  within(transaction: Transaction): SetWithin<V> {
    return new SetWithin(transaction, this, this.#codec);
  }
}

export class SetWithin<V> extends Within {
  readonly #codec: Codec<V>;

  /** @internal */
  constructor(transaction: Transaction, handle: Handle, codec: Codec<V>) {
    super(transaction, handle);
    this.#codec = codec;
  }

  async has(value: V): Promise<boolean> {
    const place = { kind: "set", path: this.path, key: this.#codec.encode(value) } as const;
    await this.transaction.load([place]);
    return this.transaction.peek(place) === true;
  }

  requireAbsent(value: V): void {
    this.transaction.require({ op: "set absent", path: this.path, value: this.#codec.encode(value) });
  }

  requirePresent(value: V): void {
    this.transaction.require({ op: "set present", path: this.path, value: this.#codec.encode(value) });
  }

  add(value: V, options: TtlOptions = {}): void {
    const json = this.#codec.encode(value);
    this.write({ op: "set add", path: this.path, value: json, ...expiry(options) }, json, true);
  }

  remove(value: V): void {
    const json = this.#codec.encode(value);
    this.write({ op: "set remove", path: this.path, value: json }, json, undefined);
  }

  clear(): void {
    this.writeEmpty({ op: "set clear", path: this.path });
  }
}

/** A map from each key to a set of values. */
export class MultiMap<V, K = string> extends Handle {
  readonly #keys: Codec<K>;
  readonly #values: Codec<V>;

  /** @internal */
  constructor(link: Link, path: string, values?: Schema<V>, keys?: Schema<K>) {
    super(link, path);
    this.#keys = new KeyCodec(this.path, keys);
    this.#values = new KeyCodec(this.path, values);
  }

  /** Adds a value to a key, and returns whether it is new. A `ttl` also applies if it isn't. */
  async put(key: K, value: V, options: WriteOptions = {}): Promise<boolean> {
    return !(await change(
      this,
      { op: "multimap put", ...this.pair(key, value), ...expiry(options) },
      options,
    ));
  }

  /** Removes a value from a key, and returns whether it was present. */
  async remove(key: K, value: V, options: CallOptions = {}): Promise<boolean> {
    return change(this, { op: "multimap remove", ...this.pair(key, value) }, options);
  }

  async get(key: K, options: CallOptions = {}): Promise<V[]> {
    const values = [];
    const query = { key: JSON.stringify(this.#keys.encode(key)) };
    for await (const { value } of this.pages("multimaps/entries", query, options)) {
      values.push(this.#values.decode(value));
    }
    return values;
  }

  async clear(options: CallOptions = {}): Promise<void> {
    await clear(this, "multimap clear", options);
  }

  /** Yields all pairs. They are read in pages, so they aren't a snapshot. */
  async *entries(options: CallOptions = {}): AsyncGenerator<[K, V], void> {
    for await (const entry of this.pages("multimaps/entries", {}, options)) yield this.#decode(entry);
  }

  /** Reports the pairs and their changes, in the same way as `SharedMap.watch`. */
  async watch(options: CallOptions = {}): Promise<Watch<SetEvent<[K, V]>>> {
    return watch(this, "multimaps/events", options, (entry) => this.#decode(entry));
  }

  within(transaction: Transaction): MultiMapWithin<V, K> {
    return new MultiMapWithin(transaction, this);
  }

  /** @internal */
  pair(key: K, value: V): { path: string; key: Json; value: Json } {
    return { path: this.path, key: this.#keys.encode(key), value: this.#values.encode(value) };
  }

  #decode({ key, value }: Entry): [K, V] {
    return [this.#keys.decode(key), this.#values.decode(value)];
  }
}

export class MultiMapWithin<V, K = string> extends Within {
  readonly #multimap: MultiMap<V, K>;

  /** @internal */
  constructor(transaction: Transaction, multimap: MultiMap<V, K>) {
    super(transaction, multimap);
    this.#multimap = multimap;
  }

  put(key: K, value: V, options: TtlOptions = {}): void {
    this.transaction.add(
      { op: "multimap put", ...this.#multimap.pair(key, value), ...expiry(options) },
      ignore,
    );
  }

  remove(key: K, value: V): void {
    this.transaction.add({ op: "multimap remove", ...this.#multimap.pair(key, value) }, ignore);
  }
}
