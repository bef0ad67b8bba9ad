import { Closed, Undecodable } from "../errors.js";
import type { Feed } from "../net/feed.js";
import type { Json } from "../values/tagged.js";

/**
 * An open stream of changes or messages, which continues through failovers. Read it with `for await`.
 *
 * It keeps the process alive until it is closed. Leaving the loop closes it, and so does any error. If you
 * might not reach the loop, declare the watch with `await using`.
 */
export class Watch<T> implements AsyncIterableIterator<T, undefined>, AsyncDisposable {
  readonly #source: { close(): void };
  readonly #items: AsyncIterator<T, void>;
  #isClosed = false;

  /** @internal */
  constructor(source: { close(): void }, items: AsyncIterator<T, void>) {
    this.#source = source;
    this.#items = items;
  }

  async next(): Promise<IteratorResult<T, undefined>> {
    try {
      const next = await this.#items.next();
      if (!next.done && !this.#isClosed) return next;
    } catch (error) {
      this.close();
      if (!(error instanceof Closed)) throw error;
    }
    return this.return();
  }

  return(): Promise<IteratorResult<T, undefined>> {
    this.close();
    return Promise.resolve({ done: true, value: undefined });
  }

  /** Ends the loop that reads this watch. */
  close(): void {
    this.#isClosed = true;
    this.#source.close();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }
}

const STATUS_EVENTS = ["ready", "gap", "connected", "suspended"];

/** Watches a feed whose events each have the resource's whole state, which it repeats after a gap. */
export function watchStates<T>(
  feed: Feed,
  decode: (event: { name: string; text: string; data: Json }) => T,
  isLast: (state: T) => boolean = () => false,
): Watch<T> {
  async function* states(): AsyncGenerator<T, void> {
    let previous: string | undefined;
    let isRepeat = false;
    for (;;) {
      const event = await feed.next();
      if (STATUS_EVENTS.includes(event.name)) {
        isRepeat ||= event.name === "gap";
        continue;
      }
      if (!isRepeat || event.name + event.text !== previous) {
        const state = decode(event);
        yield state;
        if (isLast(state)) return;
      }
      [previous, isRepeat] = [event.name + event.text, false];
    }
  }
  return new Watch(feed, states());
}

/** The data of an event of a map or set. */
export interface Entry {
  key?: Json;
  value?: Json;
  version?: number;
}

/** Follows a feed with `sync=true`. Yields the entries before and after each change, or `"synced"`. */
export async function* differences(
  feed: Feed,
  identify: (entry: Entry) => string,
): AsyncGenerator<readonly [Entry | undefined, Entry | undefined] | "synced", never> {
  let entries = new Map<string, Entry>();
  /** What the application has, while `entries` is being rebuilt. */
  let reported: Map<string, Entry> | undefined = entries;
  for (;;) {
    const { name, data } = await feed.next();
    const entry = data as Entry;
    if (name === "ready" || name === "gap") {
      reported ??= entries;
      entries = new Map();
    } else if (name === "synced" && reported) {
      for (const id of new Set([...reported.keys(), ...entries.keys()])) {
        const [old, fresh] = [reported.get(id), entries.get(id)];
        if (!old || !fresh || old.version !== fresh.version) yield [old, fresh];
      }
      reported = undefined;
      yield "synced";
    } else if (name === "cleared") {
      if (!reported) for (const old of entries.values()) yield [old, undefined];
      entries.clear();
    } else if (["current", "added", "updated", "removed"].includes(name)) {
      const id = identify(entry);
      const old = entries.get(id);
      const fresh =
        name === "removed" ? undefined : { key: entry.key, value: entry.value, version: entry.version };
      if (fresh) entries.set(id, fresh);
      else entries.delete(id);
      if (!reported && (old ?? fresh)) yield [old, fresh];
    } else if (name === "unreadable") {
      throw new Undecodable("the server can't convert an entry to JSON", { code: name });
    }
  }
}
