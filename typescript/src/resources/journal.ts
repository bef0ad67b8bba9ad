import { Closed, Conflict, Denied, Lost, Unavailable, Undecodable, Unknown } from "../errors.js";
import type { CallOptions, Link } from "../link.js";
import type { Query, Reply } from "../net/request.js";
import { checkFunction, type WaitOptions } from "../sessions/guard.js";
import { currentGuards } from "../sessions/scope.js";
import { duration, endOfWait, ignore, type Signals, throwIfAborted } from "../time.js";
import { Codec, type Schema } from "../values/codec.js";
import type { Wire } from "../wire.js";
import { isOk } from "./cell.js";
import { Handle } from "./handle.js";
import { type Deferred, Transaction, Within } from "./transaction.js";
import { Watch } from "./watch.js";

/** Stands for everything up to and including one item. Positions increase, but aren't consecutive. */
export type Position = string;

/** Where to read: after a position, at the `"beginning"`, from `"now"` on, or so many milliseconds `ago`. */
export type Start = Position | { ago: number };

export interface Retention {
  /** After how many milliseconds an item is dropped. */
  maxAge: number;
  /** How much of the servers' memory the items may use. */
  maxBytes: number;
  whenFull: "drop-oldest" | "reject";
}

export interface Item<V> {
  position: Position;
  /** How many milliseconds ago the item was appended. */
  age: number;
  value: V;
}

export interface Page<V> {
  /** The position before the first item. */
  after: Position;
  items: Item<V>[];
  /** The position after which the next page starts. */
  end: Position;
  /** The number of items after this page. */
  remaining: number;
}

export interface PageOptions extends CallOptions {
  /** The most items in a page. The default is 1,000. */
  limit?: number | undefined;
}

export interface ReaderStatus {
  name: string;
  position: Position;
  /** The number of items after the reader's position. */
  lag: number;
  /** The age of the reader's next item. */
  lagTime: number;
  /** Whether the journal has dropped the reader's next item. */
  hasMissed: boolean;
}

export interface JournalStatus {
  retention: Retention;
  items: number;
  bytes: number;
  oldest: Position;
  newest: Position;
  readers: ReaderStatus[];
}

function startOf(start: Start): Query {
  if (typeof start === "string") return { after: start };
  if (typeof start.ago !== "number")
    throw new TypeError('start at a position, "beginning", "now" or `{ ago }`');
  return { ago_ms: duration("ago", start.ago) };
}

function retentionOf({ maxAge, maxBytes, whenFull }: Retention): object {
  return { max_age_ms: duration("maxAge", maxAge, 1), max_bytes: maxBytes, when_full: whenFull };
}

function readerOf({ name, position, lag, lag_ms, has_missed }: Wire["JournalReader"]): ReaderStatus {
  return { name, position, lag, lagTime: lag_ms, hasMissed: has_missed };
}

/**
 * A stream of items that readers can resume and replay. Unlike other resources, it must be created first.
 *
 * A read throws `Dropped` if the journal has dropped the next item, so a reader never skips one silently.
 */
export class Journal<V> extends Handle {
  readonly #codec: Codec<V>;

  /** @internal */
  constructor(link: Link, path: string, schema?: Schema<V>) {
    super(link, path);
    this.#codec = new Codec(this.path, schema);
  }

  /** Creates the journal unless it exists. This fails if it was created with another retention. */
  async create(retention: Retention, { signal }: CallOptions = {}): Promise<void> {
    const route = `journals/create${this.path}`;
    await this.link.transport.send({
      method: "POST",
      route,
      body: retentionOf(retention),
      signals: [signal],
    });
  }

  async setRetention(retention: Retention, options: CallOptions = {}): Promise<void> {
    const request = {
      method: "PUT",
      route: `journals/retention${this.path}`,
      body: retentionOf(retention),
    } as const;
    await this.link.write(request, options, ignore);
  }

  async append(value: V, options: CallOptions = {}): Promise<Position> {
    const request = {
      method: "POST",
      route: `journals/append${this.path}`,
      body: this.#codec.encode(value),
    } as const;
    return this.link.write(request, options, (reply) => reply.as("JournalPlace").position);
  }

  /** Returns one page without waiting, so it may be empty. */
  async read(start: Start, options: PageOptions = {}): Promise<Page<V>> {
    return this.page({ ...startOf(start), limit: options.limit }, 0, [options.signal]);
  }

  /** Reports each item once and in order, and then waits for more. It continues through any outage. */
  async follow(start: Start, options: PageOptions = {}): Promise<Watch<Item<V>>> {
    const first = await this.read(start, options);
    const closing = new AbortController();
    const signals = [closing.signal, options.signal];
    const next = (after: Position): Promise<Page<V>> =>
      this.page({ after, limit: options.limit }, Infinity, signals);
    async function* items(): AsyncGenerator<Item<V>, void> {
      for (let page = first; ; page = await next(page.end)) {
        for (const item of page.items) {
          throwIfAborted(signals);
          yield item;
        }
      }
    }
    return new Watch({ close: () => closing.abort(new Closed("the watch is closed")) }, items());
  }

  /** Returns a reader whose position the journal stores. `start` only applies if the name is new. */
  async reader(name: string, start: Start, { signal }: CallOptions = {}): Promise<JournalReader<V>> {
    const [route, query] = [`journals/reader${this.path}`, { reader: name, ...startOf(start) }];
    await this.link.transport.send({ method: "PUT", route, query, signals: [signal] });
    return new JournalReader(this, name);
  }

  /** Drops the items up to and including a position, and returns their number. */
  async trim(through: Position, options: CallOptions = {}): Promise<number> {
    const request = { method: "POST", route: `journals/trim${this.path}`, query: { through } } as const;
    return this.link.write(request, options, (reply) => reply.as("JournalTrimmed").dropped);
  }

  async status(options: CallOptions = {}): Promise<JournalStatus> {
    const reply = await this.link.get(`journals/status${this.path}`, {}, options);
    const { retention: it, readers, ...rest } = reply.as("JournalStatus");
    const retention = { maxAge: it.max_age_ms, maxBytes: it.max_bytes, whenFull: it.when_full };
    return { ...rest, retention, readers: readers.map(readerOf) };
  }

  within(transaction: Transaction): JournalWithin<V> {
    return new JournalWithin(transaction, this, this.#codec);
  }

  /** @internal Waits until `until` for a page that isn't empty. */
  async page(query: Query, until: number, signals: Signals): Promise<Page<V>> {
    let page!: Wire["JournalPage"];
    const hasItems = (reply: Reply): boolean => (page = reply.as("JournalPage")).items.length > 0;
    await this.link.poll(`journals/items${this.path}`, query, until, signals, hasItems);
    const items: Item<V>[] = [];
    for (const { position, age_ms: age, value } of page.items) {
      try {
        items.push({ position, age, value: this.#codec.decode(value) });
      } catch (error) {
        const end = items.at(-1)?.position;
        if (end === undefined)
          throw error instanceof Undecodable ? Object.assign(error, { position }) : error;
        // Deliver the items before this one.
        return { ...page, items, end, remaining: page.remaining + page.items.length - items.length };
      }
    }
    return { ...page, items };
  }
}

export class JournalWithin<V> extends Within {
  readonly #codec: Codec<V>;

  /** @internal */
  constructor(transaction: Transaction, handle: Handle, codec: Codec<V>) {
    super(transaction, handle);
    this.#codec = codec;
  }

  append(value: V): Deferred<Position> {
    const effect = { op: "journal append", path: this.path, value: this.#codec.encode(value) } as const;
    return this.transaction.add(effect, (row) => row?.position as Position);
  }
}

/**
 * A named position in a journal. Several instances can share it, as it only advances from where they read.
 */
export class JournalReader<V> {
  readonly name: string;
  readonly #journal: Journal<V>;

  /** @internal */
  constructor(journal: Journal<V>, name: string) {
    this.#journal = journal;
    this.name = name;
  }

  /**
   * Waits for a page, and commits the writes of `work` together with the reader's advance, so that each item
   * counts exactly once. It also returns if another instance was faster. Call this method in a loop.
   */
  async process(
    work: (transaction: Transaction, page: Page<V>) => unknown,
    options: PageOptions = {},
  ): Promise<void> {
    const { link } = this.#journal;
    checkFunction(work);
    for (;;) {
      const page = await this.nextPage({ ...options, timeout: undefined });
      const commit = async (transaction: Transaction): Promise<void> => {
        this.within(transaction).advance(page);
        await work(transaction, page);
      };
      try {
        await Transaction.run(link, commit, options);
        return;
      } catch (error) {
        if ([Conflict, Unavailable, Unknown].some((kind) => error instanceof kind)) continue;
        // Unless it was stopped, `work` may only have failed because another instance has processed the page.
        const isStopped = [Denied, Lost].some((kind) => error instanceof kind);
        if (isStopped || (await this.status(options)).position === page.after) throw error;
        return;
      }
    }
  }

  /** Waits for the page after the stored position, without advancing. It is empty if the `timeout` passes. */
  async nextPage(options: PageOptions & WaitOptions = {}): Promise<Page<V>> {
    const signals = [options.signal, ...currentGuards().map(({ holding }) => holding.signal)];
    return this.#journal.page(
      { reader: this.name, limit: options.limit },
      endOfWait(options.timeout),
      signals,
    );
  }

  /**
   * Moves past a page. If the reader has moved since that was read, this fails with the code `reader-moved`.
   */
  async advance({ after, end }: Pick<Page<V>, "after" | "end">, options: CallOptions = {}): Promise<void> {
    await this.#write("POST", "advance", { from: after, to: end }, options, ignore);
  }

  /** Moves the reader anywhere, and returns its new position. */
  async rewind(start: Start, options: CallOptions = {}): Promise<Position> {
    return this.#write("POST", "rewind", startOf(start), options, (it) => it.as("JournalPlace").position);
  }

  async status(options: CallOptions = {}): Promise<ReaderStatus> {
    const { link, path } = this.#journal;
    return readerOf(
      (await link.get(`journals/reader${path}`, { reader: this.name }, options)).as("JournalReader"),
    );
  }

  /** Deletes the reader, and returns whether it existed. */
  async remove(options: CallOptions = {}): Promise<boolean> {
    return this.#write("DELETE", "reader", {}, options, isOk);
  }

  within(transaction: Transaction): { advance(page: Pick<Page<V>, "after" | "end">): void } {
    const { path } = new Within(transaction, this.#journal);
    return {
      advance: ({ after, end }) => {
        transaction.add({ op: "journal advance", path, reader: this.name, from: after, to: end }, ignore);
      },
    };
  }

  #write<T>(
    method: "POST" | "DELETE",
    aspect: string,
    query: Query,
    options: CallOptions,
    parse: (reply: Reply) => T,
  ): Promise<T> {
    const { link, path } = this.#journal;
    const accept = method === "DELETE" ? ["not-found"] : [];
    const request = {
      method,
      route: `journals/${aspect}${path}`,
      query: { reader: this.name, ...query },
      accept,
    };
    return link.write(request, options, parse);
  }
}
