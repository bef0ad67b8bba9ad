import { ResultLost, Undecodable } from "../errors.js";
import type { CallOptions, Link } from "../link.js";
import { ignore } from "../time.js";
import { type Json, untag } from "../values/tagged.js";
import { isOk } from "./cell.js";
import { Handle } from "./handle.js";
import { type Deferred, type Transaction, Within } from "./transaction.js";
import { type Watch, watchStates } from "./watch.js";

/** Converts a counter's value to the handle's type, or throws `Failure` if that would round it. */
type Convert<N> = (value: bigint, Failure?: new (message: string) => Error) => N;

function integer(value: number | bigint): bigint {
  if (typeof value === "bigint" ? BigInt.asIntN(64, value) === value : Number.isSafeInteger(value)) {
    return BigInt(value);
  }
  throw new RangeError("a counter needs a safe integer, or a bigint of at most 64 bits");
}

function untagged(json: Json | undefined): bigint {
  return BigInt(untag(json ?? 0) as number | bigint);
}

/** A 64-bit integer that starts at zero. */
export class Counter<N extends number | bigint = number> extends Handle {
  readonly #convert: Convert<N>;

  /** @internal */
  constructor(link: Link, path: string, type: (value: bigint) => N) {
    super(link, path);
    this.#convert = (value, Failure = Undecodable) => {
      const converted = type(value);
      if (typeof converted === "bigint" || Number.isSafeInteger(converted)) return converted;
      throw new Failure(`${this.path} is too large for a number: open it with \`counter(path, BigInt)\``);
    };
  }

  async get(options: CallOptions = {}): Promise<N> {
    return this.#convert(BigInt((await this.link.get(`numbers/value${this.path}`, {}, options)).text));
  }

  /** Adds to the counter, and returns the sum. */
  async add(delta: number | bigint = 1, options: CallOptions = {}): Promise<N> {
    const request = { method: "POST", route: `numbers/add${this.path}`, body: integer(delta) } as const;
    return this.link.write(request, options, ({ text }) => this.#convert(BigInt(text), ResultLost));
  }

  async set(value: number | bigint, options: CallOptions = {}): Promise<void> {
    await this.link.write(
      { method: "PUT", route: `numbers/value${this.path}`, body: integer(value) },
      options,
      ignore,
    );
  }

  /** Sets the counter if it is `expected`, and returns whether it did. */
  async compareAndSet(
    expected: number | bigint,
    value: number | bigint,
    options: CallOptions = {},
  ): Promise<boolean> {
    const [route, query] = [`numbers/value${this.path}`, { if_equals: integer(expected) }];
    const request = {
      method: "PUT",
      route,
      query,
      body: integer(value),
      accept: ["condition-failed"],
    } as const;
    return this.link.write(request, options, isOk);
  }

  /** Reports the current value, and then each new one. It may skip values during a failover. */
  async watch(options: CallOptions = {}): Promise<Watch<N>> {
    const feed = await this.link.follow(`numbers/events${this.path}`, {}, options);
    return watchStates(feed, ({ text }) => this.#convert(BigInt(text)));
  }

  within(transaction: Transaction): CounterWithin<N> {
    return new CounterWithin(transaction, this, this.#convert);
  }
}

export class CounterWithin<N> extends Within {
  readonly #convert: Convert<N>;

  /** @internal */
  constructor(transaction: Transaction, handle: Handle, convert: Convert<N>) {
    super(transaction, handle);
    this.#convert = convert;
  }

  async get(): Promise<N> {
    const place = { kind: "long", path: this.path } as const;
    await this.transaction.load([place]);
    return this.#convert(
      untagged(this.transaction.peek(place)) + this.transaction.contentsOf(this.path).delta,
    );
  }

  requireValue(value: number | bigint): void {
    this.transaction.require({ op: "long equals", path: this.path, value: String(integer(value)) });
  }

  set(value: number | bigint): void {
    const digits = String(integer(value));
    this.write({ op: "long set", path: this.path, value: digits }, undefined, { $int: digits });
    this.transaction.contentsOf(this.path).delta = 0n;
  }

  /** Adds to the counter without reading it, so this never causes a conflict. */
  add(delta: number | bigint = 1): Deferred<N> {
    this.transaction.contentsOf(this.path).delta += integer(delta);
    const effect = { op: "long add", path: this.path, value: String(delta) } as const;
    return this.transaction.add(effect, (row) => this.#convert(untagged(row?.value), ResultLost));
  }
}
