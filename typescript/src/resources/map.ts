import { Undecodable } from "../errors.js";
import type { CallOptions, Link } from "../link.js";
import { ignore } from "../time.js";
import { Codec, KeyCodec, type Schema } from "../values/codec.js";
import { Cell, CellWithin, type Change, type TtlOptions, type Versioned, type WriteOptions } from "./cell.js";
import { Handle } from "./handle.js";
import { type Transaction, Within } from "./transaction.js";
import { type Follow, View } from "./view.js";
import { differences, Watch } from "./watch.js";

export interface PrefixOptions extends CallOptions {
  /** Selects the string keys that start with this text. */
  prefix?: string | undefined;
}

export interface RangeOptions<K> extends PrefixOptions {
  /** The lowest key to include. */
  from?: K | undefined;
  /** The key before which the range ends. */
  to?: K | undefined;
  reverse?: boolean | undefined;
}

/** `old` is `undefined` if the previous value doesn't match the schema. */
export type MapEvent<V, K = string> =
  | { type: "added"; key: K; value: V }
  | { type: "updated"; key: K; value: V; old: V | undefined }
  | { type: "removed"; key: K; old: V | undefined }
  | { type: "synced" };

/** A map whose keys are sorted. A write without a `ttl` removes the entry's TTL, except for `update`. */
export class SharedMap<V, K = string> extends Handle {
  readonly #keys: Codec<K>;
  readonly #values: Codec<V>;

  /** @internal */
  constructor(link: Link, path: string, values?: Schema<V>, keys?: Schema<K>) {
    super(link, path);
    this.#keys = new KeyCodec(this.path, keys);
    this.#values = new Codec(this.path, values);
  }

  async get(key: K, options: CallOptions = {}): Promise<V | undefined> {
    return (await this.#cell(key).get(options))?.value;
  }

  async getVersioned(key: K, options: CallOptions = {}): Promise<Versioned<V> | undefined> {
    return this.#cell(key).get(options);
  }

  async has(key: K, options: CallOptions = {}): Promise<boolean> {
    return (await this.ttl(key, options)) !== undefined;
  }

  /** Stores a value, and returns its version. */
  async put(key: K, value: V, options: WriteOptions = {}): Promise<number> {
    return this.#cell(key).put(value, options);
  }

  /** Stores a value unless the key has one, and returns whether it did. */
  async putIfAbsent(key: K, value: V, options: WriteOptions = {}): Promise<boolean> {
    return this.#cell(key).putIf("absent", value, options);
  }

  /** Stores a value if the entry still has `version`, and returns whether it did. */
  async replaceIf(key: K, version: number, value: V, options: WriteOptions = {}): Promise<boolean> {
    return this.#cell(key).putIf(version, value, options);
  }

  /**
   * Changes a value without losing a concurrent write, and returns the new value.
   *
   * This keeps the entry's TTL, the fields that the schema doesn't know, and stored types such as the float
   * 2.0. An object in a list keeps them if you return it, change it, or copy it with `{ ...item }`.
   */
  async update(key: K, change: Change<V>, options: WriteOptions = {}): Promise<V> {
    return this.#cell(key).update(change, options);
  }

  /** Removes an entry, and returns whether there was one. */
  async remove(key: K, options: CallOptions = {}): Promise<boolean> {
    return this.#cell(key).remove(undefined, options);
  }

  /** Removes an entry if it still has `version`, and returns whether it did. */
  async removeIf(key: K, version: number, options: CallOptions = {}): Promise<boolean> {
    if (typeof version !== "number") throw new TypeError("`version` must be a number");
    return this.#cell(key).remove(version, options);
  }

  async clear(options: CallOptions = {}): Promise<void> {
    const route = `maps/entries${this.path}`;
    await this.link.write({ method: "DELETE", route, query: { all: true } }, options, ignore);
  }

  /** Returns the time until an entry expires: `Infinity` if it has no TTL, or `undefined` if it is absent. */
  async ttl(key: K, options: CallOptions = {}): Promise<number | undefined> {
    return this.#cell(key).ttl(options);
  }

  /** Replaces an entry's TTL, or removes it if you pass `Infinity`. Returns whether the entry exists. */
  async setTtl(key: K, ttl: number, options: CallOptions = {}): Promise<boolean> {
    return this.#cell(key).setTtl(ttl, options);
  }

  /** Yields the entries in the order of their keys. They are read in pages, so they aren't a snapshot. */
  async *entries(options: RangeOptions<K> = {}): AsyncGenerator<[K, V], void> {
    const { prefix, reverse: backwards } = options;
    const query = {
      prefix,
      backwards,
      from: this.#text(options.from),
      to: this.#text(options.to),
      json_key: true,
    };
    for await (const { key, value } of this.pages("maps/entries", query, options)) {
      yield [this.#keys.decode(key), this.#values.decode(value)];
    }
  }

  /**
   * Reports each existing entry as `added`, then `synced`, and then each change in order. If the watch misses
   * changes, it reports the differences instead, followed by another `synced`. To do that, it keeps a copy.
   */
  async watch(options: PrefixOptions & { key?: K | undefined } = {}): Promise<Watch<MapEvent<V, K>>> {
    const key = this.#text(options.key);
    const query = { prefix: options.prefix, key, json_key: key ? true : undefined, sync: true };
    const feed = await this.link.follow(`maps/events${this.path}`, query, options);
    const [keys, values] = [this.#keys, this.#values];
    const decodeOld = (value: unknown): V | undefined => {
      try {
        return values.decode(value);
      } catch (error) {
        if (error instanceof Undecodable) return undefined;
        throw error;
      }
    };
    async function* events(): AsyncGenerator<MapEvent<V, K>, void> {
      for await (const change of differences(feed, (entry) => JSON.stringify(entry.key))) {
        if (change === "synced") {
          yield { type: "synced" };
          continue;
        }
        const [old, fresh] = change;
        const key = keys.decode((fresh ?? old)?.key);
        if (!fresh) yield { type: "removed", key, old: decodeOld(old?.value) };
        else if (!old) yield { type: "added", key, value: values.decode(fresh.value) };
        else yield { type: "updated", key, value: values.decode(fresh.value), old: decodeOld(old.value) };
      }
    }
    return new Watch(feed, events());
  }

  /** Loads the entries into a local copy that remains up to date. */
  async view(options: PrefixOptions = {}): Promise<View<V, K>> {
    const follow: Follow = (mode, signal, isFirst) => {
      const open = () =>
        this.link.follow(`maps/events${this.path}`, { prefix: options.prefix, [mode]: true }, { signal });
      return isFirst ? open() : this.link.persist(open);
    };
    return View.open(follow, this.#keys, this.#values, options);
  }

  within(transaction: Transaction): MapWithin<V, K> {
    return new MapWithin(transaction, this, this.#keys, this.#values);
  }

  #cell(key: K): Cell<V> {
    return new Cell(this, this.#values, this.#keys.encode(key));
  }

  #text(key: K | undefined): string | undefined {
    return key === undefined ? undefined : JSON.stringify(this.#keys.encode(key));
  }
}

/**
 * A map in a transaction. If you `get` an entry and then `put` it, it keeps its unknown fields and stored
 * types. Only `update` also keeps its TTL.
 */
export class MapWithin<V, K = string> extends Within {
  readonly #keys: Codec<K>;
  readonly #values: Codec<V>;

  /** @internal */
  constructor(transaction: Transaction, handle: Handle, keys: Codec<K>, values: Codec<V>) {
    super(transaction, handle);
    this.#keys = keys;
    this.#values = values;
  }

  async get(key: K): Promise<V | undefined> {
    return this.#cell(key).get();
  }

  /** Reads several entries with one request. */
  async getMany(keys: readonly K[]): Promise<(V | undefined)[]> {
    const cells = keys.map((key) => this.#cell(key));
    await this.transaction.load(cells.map(({ place }) => place));
    return cells.map((cell) => cell.peek());
  }

  requireAbsent(key: K): void {
    this.transaction.require({ op: "map absent", path: this.path, key: this.#keys.encode(key) });
  }

  requirePresent(key: K): void {
    this.transaction.require({ op: "map present", path: this.path, key: this.#keys.encode(key) });
  }

  requireVersion(key: K, version: number): void {
    this.transaction.require({ op: "map version", path: this.path, key: this.#keys.encode(key), version });
  }

  put(key: K, value: V, options: TtlOptions = {}): void {
    this.#cell(key).put(value, options);
  }

  async update(key: K, change: Change<V>, options: TtlOptions = {}): Promise<V> {
    return this.#cell(key).update(change, options);
  }

  remove(key: K): void {
    const json = this.#keys.encode(key);
    this.write({ op: "map remove", path: this.path, key: json }, json, undefined);
  }

  clear(): void {
    this.writeEmpty({ op: "map clear", path: this.path });
  }

  #cell(key: K): CellWithin<V> {
    return new CellWithin(this, this.#values, this.#keys.encode(key));
  }
}
