// Optimistic transactions. Each read adds the condition that its data is unchanged, and the commit checks all
// conditions. Later reads check them too, so the application never sees data from two different states.

import { type AtomixError, Conflict, Lost, Unknown, Unmet } from "../errors.js";
import { type CallOptions, type Link, MAX_FENCES } from "../link.js";
import type { Reply, Request } from "../net/request.js";
import { checkFunction } from "../sessions/guard.js";
import type { Holding } from "../sessions/holding.js";
import { inTransaction } from "../sessions/scope.js";
import { backoff, duration, ignore, now, sleep } from "../time.js";
import type { Original } from "../values/original.js";
import { type Json, tag, untag } from "../values/tagged.js";
import type { Wire } from "../wire.js";
import type { Handle } from "./handle.js";

type PartOf<List extends keyof Wire["Transaction"]> = NonNullable<Wire["Transaction"][List]>[number];
export type Condition = PartOf<"if">;
export type Effect = PartOf<"then">;
export type Row = Record<string, Json | undefined> | null;

/** Something that a transaction can read. A set's `key` is one of its values. */
export interface Place {
  kind: "map" | "value" | "long" | "set";
  path: string;
  key?: Json;
}

const MAX_PARTS = 4096;
/** Checking this many earlier reads costs less than the extra request that skipping the check may cause. */
const CHEAP_CHECKS = 32;
/** A restore makes the cluster's version jump by much more than this, and brings back old versions. */
const MAX_ADVANCE = 100_000;

/** Formats a duration for a transaction. */
export function timed(name: string, time: number | undefined, least = 1): string | undefined {
  return time === undefined ? undefined : `${duration(name, time, least)}ms`;
}

function fieldsAt({ kind, path, key }: Place): object {
  return kind === "set" ? { path, value: key } : { path, key };
}

/** The result of a write in a transaction. */
export interface Deferred<T> {
  /** The result, which you can read once the transaction has committed. */
  readonly value: T;
}

/** What a transaction knows about one resource. A resource without keys uses the empty name. */
class Contents {
  readonly rows = new Map<string, Row>();
  /** The values that the transaction wrote, or `undefined` for those that it removed. */
  readonly written = new Map<string, Json | undefined>();
  /** The values that were read and not removed since, whose unknown parts a later write keeps. */
  readonly originals = new Map<string, Original<unknown>>();
  isCleared = false;
  /** What the transaction has added to a counter since it last set it. */
  delta = 0n;
}

export function nameOf(key: Json | undefined): string {
  return key === undefined ? "" : JSON.stringify(key);
}

/** Changes several resources atomically. Pass it to a handle's `within` method to use that resource. */
export class Transaction {
  /** @internal */
  isOver = false;
  /** @internal The tasks that the transaction completes. */
  readonly completes: Holding[] = [];
  /** @internal */
  readonly afterCommit: (() => void)[] = [];
  /** @internal */
  readonly afterRejection: ((error: unknown) => void)[] = [];
  readonly #link: Link;
  readonly #options: CallOptions;
  readonly #contents = new Map<string, Contents>();
  readonly #seen: Condition[] = [];
  /** The version of a state in which all of `#seen` is true. */
  #seenAt: number | undefined;
  #reading: Promise<unknown> = Promise.resolve();
  readonly #conditions: Condition[] = [];
  readonly #effects: Effect[] = [];
  #results: Row[] | undefined;

  private constructor(link: Link, options: CallOptions) {
    this.#link = link;
    this.#options = options;
  }

  /** @internal */
  static async run<T>(
    link: Link,
    work: (it: Transaction) => T | Promise<T>,
    options: CallOptions,
  ): Promise<T> {
    checkFunction(work);
    const deadline = now() + link.settings.timeout;
    for (let failures = 1; ; failures++) {
      const transaction = new Transaction(link, options);
      try {
        const result = await inTransaction(transaction, () => work(transaction));
        transaction.isOver = true;
        return await transaction.#commit(result);
      } catch (error) {
        if (!(error instanceof Conflict) || now() > deadline) throw error;
      } finally {
        transaction.isOver = true;
      }
      await sleep(backoff(failures), [options.signal]);
    }
  }

  /** @internal */
  belongsTo(link: Link): boolean {
    return link === this.#link;
  }

  /** @internal */
  contentsOf(path: string): Contents {
    this.#checkOpen();
    const contents = this.#contents.get(path) ?? new Contents();
    this.#contents.set(path, contents);
    return contents;
  }

  /** @internal */
  require(condition: Condition): void {
    this.#checkOpen();
    this.#conditions.push(condition);
  }

  /** @internal */
  add<T>(effect: Effect, parse: (row: Row) => T): Deferred<T> {
    this.#checkOpen();
    const position = this.#effects.push(effect) - 1;
    const read = (): T => {
      if (!this.#results)
        throw new TypeError("this result is only available once the transaction has committed");
      return parse(this.#results[position] ?? null);
    };
    return Object.defineProperty({}, "value", { get: read }) as Deferred<T>;
  }

  /**
   * @internal Reads places. Concurrent reads take turns, as each must be consistent with all of the others.
   */
  load(places: Place[]): Promise<void> {
    const reading = this.#reading.then(() => this.#fetchMissing(places));
    this.#reading = reading.catch(ignore);
    return reading;
  }

  /** @internal Returns the value at a place that is loaded, with this transaction's writes applied. */
  peek({ path, key }: Place): Json | undefined {
    const { rows, written, isCleared } = this.contentsOf(path);
    return written.has(nameOf(key)) || isCleared ? written.get(nameOf(key)) : rows.get(nameOf(key))?.value;
  }

  #checkOpen(): void {
    if (this.isOver) throw new TypeError("this transaction has ended: await every read inside its callback");
  }

  async #fetchMissing(places: Place[]): Promise<void> {
    const missing = places.filter(({ path, key }) => !this.contentsOf(path).rows.has(nameOf(key)));
    if (missing.length === 0) return;
    const rows = await this.#fetch(
      missing.map((place) => ({
        op: place.kind === "set" ? "set contains" : `${place.kind} get`,
        ...fieldsAt(place),
      })),
    );
    for (const [at, place] of missing.entries()) {
      const { kind, path, key } = place;
      const row = rows[at] ?? null;
      const condition =
        kind === "long"
          ? { op: "long equals", value: row?.value }
          : kind === "set"
            ? { op: row?.value ? "set present" : "set absent" }
            : { op: `${kind} ${row ? "version" : "absent"}`, version: row?.version };
      this.contentsOf(path).rows.set(nameOf(key), row);
      this.#seen.push({ ...fieldsAt(place), ...condition } as Condition);
    }
  }

  /** Returns rows that belong to the same state as all earlier ones, or throws `Conflict`. */
  async #fetch(read: object[]): Promise<Row[]> {
    const seenAt = this.#seenAt;
    // Checking all earlier reads each time would take quadratic time. A row that was written no later than
    // the last check had the same value then.
    if (seenAt !== undefined && this.#seen.length > Math.max(CHEAP_CHECKS, read.length)) {
      const [rows, version] = await this.#query({ read });
      const isOld = (row: Row): boolean => Number(untag(row?.version ?? tag(Infinity))) <= seenAt;
      if (version === seenAt || (version > seenAt && version < seenAt + MAX_ADVANCE && rows.every(isOld))) {
        return rows;
      }
    }
    const [rows, version] = await this.#query({ if: this.#seen, read });
    this.#seenAt = version;
    return rows;
  }

  async #query(body: object): Promise<[Row[], number]> {
    const reply = await this.#link.transport.send({
      ...this.#request(body),
      signals: [this.#options.signal],
    });
    if (!reply.isOk) throw this.#unmet(reply);
    return [reply.as("TransactionResult").read as Row[], Number(reply.header("atomix-read-version"))];
  }

  #request(body: object): Request {
    return { method: "POST", route: "transactions", body, accept: ["condition-failed"] };
  }

  async #commit<T>(result: T): Promise<T> {
    const conditions = [...this.#seen, ...this.#conditions];
    if (this.#effects.length === 0) {
      if (this.#conditions.length > 0) await this.#query({ if: conditions });
      return result;
    }
    const { completes } = this;
    // A fence counts as a part, and completing a task as two. A full transaction must still commit.
    const room = MAX_PARTS - conditions.length - this.#effects.length - completes.length;
    const maxFences = Math.max(0, Math.min(MAX_FENCES, room));
    const request = { ...this.#request({ if: conditions, then: this.#effects }), completes, maxFences };
    const fresh = completes.filter(({ isCompleting }) => !isCompleting);
    for (const holding of fresh) holding.isCompleting = true;
    try {
      return await this.#link.write(request, this.#options, (reply) => {
        if (!reply.isOk) throw this.#unmet(reply);
        this.#results = reply.as("TransactionResult").then as Row[];
        for (const notify of this.afterCommit) notify();
        return result;
      });
    } catch (error) {
      for (const holding of fresh) holding.isCompleting = error instanceof Unknown;
      for (const notify of this.afterRejection) notify(error);
      throw error;
    }
  }

  #unmet({ problem, detail }: Reply): AtomixError {
    const position = /^if\[(\d+)]$/.exec(problem?.unmet ?? "")?.[1];
    if (position === undefined)
      return new Lost("the transaction changed nothing, as its task is lost", "not-done");
    const read = this.#seen[Number(position)];
    if (read) return new Conflict(`${read.path} changed after the transaction had read it`);
    return new Unmet(detail, { code: problem?.code });
  }
}

/**
 * The base class of handles that use a resource in a transaction. Their writes take effect at the commit, and
 * their conditions apply to the state before any of those writes.
 */
export class Within {
  /** @internal */
  readonly transaction: Transaction;
  readonly path: string;

  /** @internal */
  constructor(transaction: Transaction, { link, path }: Pick<Handle, "link" | "path">) {
    if (!transaction.belongsTo(link))
      throw new TypeError(`${path} and the transaction use different clients`);
    this.transaction = transaction;
    this.path = path;
  }

  /** @internal Adds a write, and lets later reads of `key` see `value`. */
  write(effect: Effect, key: Json | undefined, value: Json | undefined): void {
    const { written, originals } = this.transaction.contentsOf(this.path);
    this.transaction.add(effect, ignore);
    written.set(nameOf(key), value);
    if (value === undefined) originals.delete(nameOf(key));
  }

  /** @internal Adds a write that removes all keys. */
  writeEmpty(effect: Effect): void {
    const contents = this.transaction.contentsOf(this.path);
    this.transaction.add(effect, ignore);
    contents.written.clear();
    contents.originals.clear();
    contents.isCleared = true;
  }
}
