import type { CallOptions, Link } from "../link.js";
import { ignore } from "../time.js";
import { Codec, type Schema } from "../values/codec.js";
import { Handle } from "./handle.js";
import { type Deferred, type Transaction, Within } from "./transaction.js";

/** A first-in, first-out list. For work that must survive its consumer's crash, use a `TaskQueue`. */
export class Queue<V> extends Handle {
  readonly #codec: Codec<V>;

  /** @internal */
  constructor(link: Link, path: string, schema?: Schema<V>) {
    super(link, path);
    this.#codec = new Codec(this.path, schema);
  }

  async push(item: V, options: CallOptions = {}): Promise<void> {
    const body = this.#codec.encode(item);
    await this.link.write({ method: "POST", route: `queues/push${this.path}`, body }, options, ignore);
  }

  /** Removes and returns the first item, if there is one. */
  async pop(options: CallOptions = {}): Promise<V | undefined> {
    return this.link.write({ method: "POST", route: `queues/pop${this.path}` }, options, (reply) =>
      reply.status === 200 ? this.#codec.decodeResult(reply.value) : undefined,
    );
  }

  async peek(options: CallOptions = {}): Promise<V | undefined> {
    const reply = await this.link.get(`queues/first${this.path}`, {}, options, "not-found");
    return reply.isOk ? this.#codec.decode(reply.value) : undefined;
  }

  async size(options: CallOptions = {}): Promise<number> {
    return (await this.link.get(`queues/counts${this.path}`, {}, options)).as("ItemCounts").ready;
  }

  within(transaction: Transaction): QueueWithin<V> {
    return new QueueWithin(transaction, this, this.#codec);
  }
}

export class QueueWithin<V> extends Within {
  readonly #codec: Codec<V>;

  /** @internal */
  constructor(transaction: Transaction, handle: Handle, codec: Codec<V>) {
    super(transaction, handle);
    this.#codec = codec;
  }

  push(item: V): void {
    this.transaction.add({ op: "queue push", path: this.path, value: this.#codec.encode(item) }, ignore);
  }

  pop(): Deferred<V | undefined> {
    const effect = { op: "queue pop", path: this.path } as const;
    return this.transaction.add(effect, (row) => (row ? this.#codec.decodeResult(row.value) : undefined));
  }
}
