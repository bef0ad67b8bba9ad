import { type CallOptions, Link } from "./link.js";
import type { ClientOptions } from "./net/settings.js";
import { Election, Group, Lock, Semaphore } from "./resources/coordination.js";
import { Counter } from "./resources/counter.js";
import { IdGenerator } from "./resources/ids.js";
import { Journal } from "./resources/journal.js";
import { SharedMap } from "./resources/map.js";
import { Queue } from "./resources/queue.js";
import { type Rate, RateLimiter } from "./resources/rate-limiter.js";
import { MultiMap, SharedSet } from "./resources/set.js";
import { Shards } from "./resources/shards.js";
import { Topic } from "./resources/topic.js";
import { Transaction } from "./resources/transaction.js";
import { Value } from "./resources/value.js";
import { TaskQueue, type TaskSchemas } from "./tasks/task-queue.js";
import type { Schema } from "./values/codec.js";

/**
 * A client of an Atomix cluster. Create one for your process, and share it. It connects when it is first
 * used, and doesn't keep the process alive while it holds and awaits nothing.
 *
 * Its methods return handles for the resource at a path such as `/shop/prices`. Give a handle either a type,
 * as in `map<number>(path)`, or a schema that checks its values, as in `map(path, z.number())`.
 */
export class Client implements AsyncDisposable {
  readonly #link: Link;

  /** Takes the servers' URLs, or options that include them. The default is the `ATOMIX_URL` variable. */
  constructor(options: string | readonly string[] | ClientOptions = {}) {
    const isUrls = typeof options === "string" || Symbol.iterator in options;
    this.#link = new Link(isUrls ? { urls: options } : options);
  }

  map<V = unknown, K = string>(path: string, values?: Schema<V>, keys?: Schema<K>): SharedMap<V, K> {
    return new SharedMap(this.#link, path, values, keys);
  }

  value<V = unknown>(path: string, schema?: Schema<V>): Value<V> {
    return new Value(this.#link, path, schema);
  }

  /** Pass `BigInt` if the counter may exceed 2^53. Otherwise, reading such a value is an error. */
  counter(path: string): Counter;
  counter(path: string, type: BigIntConstructor): Counter<bigint>;
  counter(path: string, type: (value: bigint) => number | bigint = Number): Counter<number | bigint> {
    return new Counter(this.#link, path, type);
  }

  ids(path: string): IdGenerator {
    return new IdGenerator(this.#link, path);
  }

  set<V = unknown>(path: string, schema?: Schema<V>): SharedSet<V> {
    return new SharedSet(this.#link, path, schema);
  }

  multimap<V = unknown, K = string>(path: string, values?: Schema<V>, keys?: Schema<K>): MultiMap<V, K> {
    return new MultiMap(this.#link, path, values, keys);
  }

  queue<V = unknown>(path: string, schema?: Schema<V>): Queue<V> {
    return new Queue(this.#link, path, schema);
  }

  topic<V = unknown>(path: string, schema?: Schema<V>): Topic<V> {
    return new Topic(this.#link, path, schema);
  }

  journal<V = unknown>(path: string, schema?: Schema<V>): Journal<V> {
    return new Journal(this.#link, path, schema);
  }

  /** `T` is the type of a task, `R` that of its result, and `P` that of its progress. */
  taskQueue<T = unknown, R = unknown, P = unknown>(
    path: string,
    schema?: Schema<T>,
    schemas: TaskSchemas<R, P> = {},
  ): TaskQueue<T, R, P> {
    return new TaskQueue(this.#link, path, schema, schemas);
  }

  lock(path: string): Lock {
    return new Lock(this.#link, path);
  }

  /** All clients must pass the same number of `permits`, unless one has called `setPermits`. */
  semaphore(path: string, permits?: number): Semaphore {
    return new Semaphore(this.#link, path, permits);
  }

  election<V = unknown>(path: string, schema?: Schema<V>): Election<V> {
    return new Election(this.#link, path, schema);
  }

  group<V = unknown>(path: string, schema?: Schema<V>): Group<V> {
    return new Group(this.#link, path, schema);
  }

  /** The `layout` is the number of shards, or a list of their names. */
  shards<V = unknown>(path: string, layout: number | readonly string[], schema?: Schema<V>): Shards<V> {
    return new Shards(this.#link, path, layout, schema);
  }

  rateLimiter(path: string, rate: Rate): RateLimiter {
    return new RateLimiter(this.#link, path, rate);
  }

  /**
   * Runs `work` in a transaction, commits its writes atomically, and returns its result.
   *
   * If something that it read has changed, `work` runs again, so it must have no other effects. It must use
   * `handle.within(transaction)` for all writes. If it throws, nothing is written.
   *
   * @throws Unmet if one of its conditions is false.
   */
  async transact<T>(
    work: (transaction: Transaction) => T | Promise<T>,
    options: CallOptions = {},
  ): Promise<T> {
    return Transaction.run(this.#link, work, options);
  }

  /**
   * Releases everything that the client holds, and ends its workers, schedules, watches and pending calls.
   */
  close(): Promise<void> {
    return this.#link.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
