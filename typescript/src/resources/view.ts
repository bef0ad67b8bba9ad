// A view must never show only a part of a transaction, which takes two event streams. One with `sync=true`
// provides a snapshot, and one with `batches=true` says where each later transaction ends. The view switches
// from the first to the second at the first change after the snapshot, whose version says where to continue.

import { Closed, Undecodable } from "../errors.js";
import type { CallOptions } from "../link.js";
import type { Feed } from "../net/feed.js";
import { sharedController } from "../sessions/holding.js";
import { happens, ignore, onAbort } from "../time.js";
import type { Codec } from "../values/codec.js";
import type { Entry } from "./watch.js";

const CHANGES = ["added", "updated", "removed", "cleared"];

/** Opens a feed of the map, which closes when `signal` is aborted. Only the first may time out. */
export type Follow = (mode: "sync" | "batches", signal: AbortSignal, isFirst: boolean) => Promise<Feed>;

function apply(entries: Map<string, Entry>, name: string, { key, value }: Entry): void {
  if (name === "cleared") entries.clear();
  else if (name === "removed") entries.delete(JSON.stringify(key));
  else entries.set(JSON.stringify(key), { key, value });
}

/**
 * A copy of a map in this process, which the client keeps up to date. Reading it needs no `await`.
 *
 * It always shows a state that the map really had, but may lag behind. It keeps the process alive until it is
 * closed, so declare it with `await using`.
 */
export class View<V, K = string> implements Iterable<[K, V]>, AsyncDisposable {
  readonly #keys: Codec<K>;
  readonly #values: Codec<V>;
  #entries = new Map<string, Entry>();
  /** The feed that keeps the entries up to date, if any does. */
  #source: Feed | undefined;
  readonly #closing = sharedController();
  #changed!: Promise<void>;
  #announce = ignore;

  private constructor(keys: Codec<K>, values: Codec<V>) {
    this.#keys = keys;
    this.#values = values;
    this.#publish();
  }

  /** @internal */
  static async open<V, K>(
    follow: Follow,
    keys: Codec<K>,
    values: Codec<V>,
    { signal }: CallOptions,
  ): Promise<View<V, K>> {
    signal?.throwIfAborted();
    const view = new View(keys, values);
    const end = (reason: unknown): void => view.#closing.abort(reason);
    const loaded = view.changed();
    void view
      .#run(follow)
      .catch(end)
      .finally(onAbort([signal], end));
    await loaded;
    return view;
  }

  /** Whether the view has lost contact with the cluster, and shows the last state that it knows. */
  get isStale(): boolean {
    return !this.#source?.isConnected;
  }

  get size(): number {
    return this.#current().size;
  }

  /** Returns a new copy of the key's value. */
  get(key: K): V | undefined {
    const entry = this.#current().get(JSON.stringify(this.#keys.encode(key)));
    return entry && this.#values.decode(entry.value);
  }

  has(key: K): boolean {
    return this.#current().has(JSON.stringify(this.#keys.encode(key)));
  }

  /** Iterates over the entries that the view has at this moment. */
  *[Symbol.iterator](): Iterator<[K, V]> {
    for (const { key, value } of [...this.#current().values()]) {
      yield [this.#keys.decode(key), this.#values.decode(value)];
    }
  }

  /** Waits for the next change. */
  async changed({ signal }: CallOptions = {}): Promise<void> {
    await happens(this.#changed, Infinity, [signal, this.#closing.signal]);
  }

  close(): void {
    this.#closing.abort(new Closed("the view is closed"));
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.close();
    return Promise.resolve();
  }

  #current(): Map<string, Entry> {
    this.#closing.signal.throwIfAborted();
    return this.#entries;
  }

  #publish(): void {
    this.#announce();
    this.#changed = new Promise((resolve) => (this.#announce = resolve));
  }

  async #run(follow: Follow): Promise<never> {
    const batches = await follow("batches", this.#closing.signal, true);
    for (let isFirst = true; ; isFirst = false) {
      this.#source = undefined;
      const snapshots = await follow("sync", this.#closing.signal, isFirst);
      const version = await this.#load(snapshots);
      snapshots.close();
      this.#source = batches;
      await this.#applyBatches(batches, version);
    }
  }

  /** Shows each snapshot, and returns the version of the first change that the latest one doesn't include. */
  async #load(feed: Feed): Promise<number> {
    let loading: Map<string, Entry> | undefined;
    for (;;) {
      const { name, data } = await feed.next();
      if (name === "ready" || name === "gap") {
        [loading, this.#source] = [new Map(), undefined];
      } else if (name === "synced" && loading) {
        [this.#entries, loading, this.#source] = [loading, undefined, feed];
        this.#publish();
      } else if (name === "current" || CHANGES.includes(name)) {
        if (!loading) return (data as Entry).version ?? 0;
        apply(loading, name, data as Entry);
      } else if (name === "unreadable") {
        throw new Undecodable("the server can't convert an entry to JSON", { code: name });
      }
    }
  }

  /** Applies whole transactions from version `first` on. Returns at a gap. */
  async #applyBatches(feed: Feed, first: number): Promise<void> {
    const pending: [string, Entry][] = [];
    for (;;) {
      const { name, data } = await feed.next();
      const entry = data as Entry;
      if (name === "gap") return;
      const isChange = CHANGES.includes(name) && (entry.version ?? 0) >= first;
      const [open] = pending;
      if (open && (name === "settled" || (isChange && entry.version !== open[1].version))) {
        for (const change of pending.splice(0)) apply(this.#entries, ...change);
        this.#publish();
      }
      if (isChange) pending.push([name, entry]);
    }
  }
}
