import type { CallOptions, Link } from "../link.js";
import { Codec, type Schema } from "../values/codec.js";
import { Cell, CellWithin, type Change, type TtlOptions, type Versioned, type WriteOptions } from "./cell.js";
import { Handle } from "./handle.js";
import { type Transaction, Within } from "./transaction.js";
import { type Watch, watchStates } from "./watch.js";

/** A single value. Its methods work like those of a `SharedMap`, but have no key. */
export class Value<V> extends Handle {
  readonly #codec: Codec<V>;
  readonly #cell: Cell<V>;

  /** @internal */
  constructor(link: Link, path: string, schema?: Schema<V>) {
    super(link, path);
    this.#codec = new Codec(this.path, schema);
    this.#cell = new Cell(this, this.#codec);
  }

  async get(options: CallOptions = {}): Promise<V | undefined> {
    return (await this.#cell.get(options))?.value;
  }

  async getVersioned(options: CallOptions = {}): Promise<Versioned<V> | undefined> {
    return this.#cell.get(options);
  }

  async set(value: V, options: WriteOptions = {}): Promise<number> {
    return this.#cell.put(value, options);
  }

  async setIfAbsent(value: V, options: WriteOptions = {}): Promise<boolean> {
    return this.#cell.putIf("absent", value, options);
  }

  async replaceIf(version: number, value: V, options: WriteOptions = {}): Promise<boolean> {
    return this.#cell.putIf(version, value, options);
  }

  async update(change: Change<V>, options: WriteOptions = {}): Promise<V> {
    return this.#cell.update(change, options);
  }

  async clear(options: CallOptions = {}): Promise<void> {
    await this.#cell.remove(undefined, options);
  }

  async ttl(options: CallOptions = {}): Promise<number | undefined> {
    return this.#cell.ttl(options);
  }

  async setTtl(ttl: number, options: CallOptions = {}): Promise<boolean> {
    return this.#cell.setTtl(ttl, options);
  }

  /** Reports the current value, and then each new one. It may skip values during a failover. */
  async watch(options: CallOptions = {}): Promise<Watch<V | undefined>> {
    const feed = await this.link.follow(`values/events${this.path}`, {}, options);
    return watchStates(feed, ({ name, data }) => (name === "none" ? undefined : this.#codec.decode(data)));
  }

  within(transaction: Transaction): ValueWithin<V> {
    return new ValueWithin(transaction, this, this.#codec);
  }
}

export class ValueWithin<V> extends Within {
  readonly #cell: CellWithin<V>;

  /** @internal */
  constructor(transaction: Transaction, handle: Handle, codec: Codec<V>) {
    super(transaction, handle);
    this.#cell = new CellWithin(this, codec);
  }

  async get(): Promise<V | undefined> {
    return this.#cell.get();
  }

  requireAbsent(): void {
    this.transaction.require({ op: "value absent", path: this.path });
  }

  requireVersion(version: number): void {
    this.transaction.require({ op: "value version", path: this.path, version });
  }

  set(value: V, options: TtlOptions = {}): void {
    this.#cell.put(value, options);
  }

  async update(change: Change<V>, options: TtlOptions = {}): Promise<V> {
    return this.#cell.update(change, options);
  }

  clear(): void {
    this.writeEmpty({ op: "value clear", path: this.path });
  }
}
