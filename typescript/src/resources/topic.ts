import { Lagged } from "../errors.js";
import type { CallOptions, Link } from "../link.js";
import { ignore } from "../time.js";
import { Codec, type Schema } from "../values/codec.js";
import { Handle } from "./handle.js";
import { type Transaction, Within } from "./transaction.js";
import { Watch } from "./watch.js";

export interface SubscribeOptions extends CallOptions {
  /**
   * Runs where messages may be missing, as after a failover. Without it, the subscription throws `Lagged`.
   */
  onGap?: (() => unknown) | undefined;
}

/** Delivers each message to the current subscribers, in order. If you can't afford a gap, use a `Journal`. */
export class Topic<V> extends Handle {
  readonly #codec: Codec<V>;

  /** @internal */
  constructor(link: Link, path: string, schema?: Schema<V>) {
    super(link, path);
    this.#codec = new Codec(this.path, schema);
  }

  async publish(message: V, options: CallOptions = {}): Promise<void> {
    const body = this.#codec.encode(message);
    await this.link.write({ method: "POST", route: `topics/messages${this.path}`, body }, options, ignore);
  }

  /** Reports the messages that are published after this call has returned. */
  async subscribe(options: SubscribeOptions = {}): Promise<Watch<V>> {
    const { path } = this;
    const codec = this.#codec;
    const feed = await this.link.follow(`topics/events${path}`, {}, options);
    async function* messages(): AsyncGenerator<V, void> {
      for (;;) {
        const { name, data } = await feed.next();
        if (name === "message") yield codec.decode(data);
        if (name !== "gap") continue;
        if (!options.onGap) throw new Lagged(`a subscriber of ${path} may have missed messages`);
        await options.onGap();
      }
    }
    return new Watch(feed, messages());
  }

  within(transaction: Transaction): TopicWithin<V> {
    return new TopicWithin(transaction, this, this.#codec);
  }
}

export class TopicWithin<V> extends Within {
  readonly #codec: Codec<V>;

  /** @internal */
  constructor(transaction: Transaction, handle: Handle, codec: Codec<V>) {
    super(transaction, handle);
    this.#codec = codec;
  }

  publish(message: V): void {
    this.transaction.add(
      { op: "topic publish", path: this.path, value: this.#codec.encode(message) },
      ignore,
    );
  }
}
