// Follows a stream of server-sent events, and reconnects whenever its connection breaks.

import { createParser, type EventSourceMessage } from "eventsource-parser";
import { Closed, NotDone, Unavailable } from "../errors.js";
import { backoff, now, onAbort, type Signals, sleep, throwIfAborted } from "../time.js";
import type { Json } from "../values/tagged.js";
import type { Wire } from "../wire.js";
import type { Endpoint } from "./endpoint.js";
import { type Query, Reply, type Request } from "./request.js";
import type { Transport } from "./transport.js";

/** A connection without data for this long is dead, because servers send a heartbeat every 15 seconds. */
const SILENCE = 20_000;
/** How long to remain with a server that has lost the leader. Switching to another one may cause a gap. */
const SUSPENSION = 3000;
/**
 * How long the URLs must lead to a different cluster before the feed fails, as they may do so only briefly.
 */
const REPLACEMENT_TIME = 5000;

export interface FeedEvent {
  readonly name: string;
  readonly text: string;
  readonly data: Json;
  readonly id: string | undefined;
}

/** The feed only reads while its consumer waits. If that falls too far behind, the server reports a gap. */
export class Feed {
  /** Whether the events come from a server that is in contact with the leader. */
  isConnected = false;
  readonly #transport: Transport;
  readonly #request: Request;
  readonly #closing = new AbortController();
  readonly #forget: () => void;
  readonly #events = this.#follow();
  #first: FeedEvent | undefined;
  #reply: Reply | undefined;
  #lastId: string | undefined;
  #cluster: string | undefined;
  /** When the feed gives up, unless it has received an event by then. */
  #deadline: number;

  private constructor(transport: Transport, route: string, query: Query, signals: Signals) {
    this.#transport = transport;
    this.#request = { method: "GET", route, query, isStream: true, signals: [this.#closing.signal] };
    this.#deadline = now() + transport.settings.timeout;
    this.#forget = onAbort(signals, (reason) => this.close(reason));
  }

  /** Returns a feed once the server has subscribed it. */
  static async open(transport: Transport, route: string, query: Query, signals: Signals): Promise<Feed> {
    throwIfAborted(signals);
    const feed = new Feed(transport, route, query, signals);
    feed.#first = await feed.next();
    feed.#deadline = Infinity;
    return feed;
  }

  /** Waits for the next event. Any error closes the feed. */
  async next(): Promise<FeedEvent> {
    const first = this.#first;
    this.#first = undefined;
    try {
      const event = first ?? (await this.#events.next()).value;
      this.#closing.signal.throwIfAborted();
      return event;
    } catch (error) {
      this.close(error);
      throw error;
    }
  }

  close(reason: unknown = new Closed(`${this.#request.route} is closed`)): void {
    this.isConnected = false;
    this.#closing.abort(reason);
    this.#reply?.message.destroy();
    this.#forget();
  }

  async *#follow(): AsyncGenerator<FeedEvent, never> {
    let endpoint: Endpoint | undefined;
    let replacedAt: number | undefined;
    for (let failures = 0; ; failures++) {
      const reply = (this.#reply = await this.#connect(endpoint));
      const cluster = reply.header("atomix-cluster");
      this.#cluster ??= cluster;
      try {
        if (cluster === undefined || cluster === this.#cluster) {
          replacedAt = undefined;
          yield* this.#read(reply);
        } else if (now() > (replacedAt ??= now()) + REPLACEMENT_TIME) {
          const message = "the servers lost their data or were restored from a backup: open the watch again";
          throw new NotDone(message, { code: "cluster-replaced" });
        }
      } finally {
        reply.message.destroy();
      }
      this.#closing.signal.throwIfAborted();
      // Only the same server can resume without a gap, so try it once more if it was working.
      endpoint = this.isConnected ? reply.endpoint : this.#transport.avoid(reply.endpoint);
      if (this.isConnected) failures = 0;
      this.isConnected = false;
      await sleep(backoff(failures), this.#request.signals);
    }
  }

  async #connect(endpoint: Endpoint | undefined): Promise<Reply> {
    const headers = this.#lastId ? { "last-event-id": this.#lastId } : undefined;
    for (;;) {
      try {
        const deadline = this.#deadline === Infinity ? now() + SILENCE : this.#deadline;
        return await this.#transport.send({ ...this.#request, headers, endpoint }, deadline);
      } catch (error) {
        if (!(error instanceof Unavailable) || this.#deadline < Infinity) throw error;
        this.#transport.warnRarely(`still trying to reconnect: ${error.message}`);
      }
    }
  }

  /** Yields the events of one connection, until that breaks. */
  async *#read(reply: Reply): AsyncGenerator<FeedEvent, void> {
    const parsed: EventSourceMessage[] = [];
    const parser = createParser({ onEvent: (event) => parsed.push(event) });
    const chunks = reply.message[Symbol.asyncIterator]() as AsyncIterator<string, undefined>;
    while (!this.#closing.signal.aborted) {
      const giveUp = (): void => {
        this.isConnected = false;
        reply.message.destroy();
      };
      // If the event loop was blocked, data may have arrived, so let the loop read it first.
      let verdict: NodeJS.Immediate | undefined;
      const timer = setTimeout(
        () => (verdict = setImmediate(giveUp)),
        this.isConnected ? SILENCE : SUSPENSION,
      );
      const chunk = await chunks.next().catch(() => undefined);
      clearTimeout(timer);
      clearImmediate(verdict);
      if (chunk?.value === undefined) return;
      parser.feed(chunk.value);
      for (const { event: name = "message", data: text, id } of parsed.splice(0)) {
        const data = JSON.parse(text) as Json;
        if (name === "end") {
          const ending = new Reply((data as Wire["Problem"]).status, text, reply.message, reply.endpoint, 0);
          if (!ending.isTransient) throw ending.toError(this.#request);
          this.isConnected = false;
          return;
        }
        this.#lastId = id ?? this.#lastId;
        this.isConnected = name !== "suspended";
        yield { name, text, data, id };
      }
    }
  }
}
