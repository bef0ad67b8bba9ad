import type { Link } from "../link.js";
import { type Transaction, Within } from "../resources/transaction.js";
import { Guard } from "../sessions/guard.js";
import type { Holding } from "../sessions/holding.js";
import { duration, ignore } from "../time.js";
import type { Codec, Schema } from "../values/codec.js";
import type { Json } from "../values/tagged.js";
import { type Step, Steps } from "./steps.js";

/** A proxy might reject a request with a larger result. */
const RESULT_BYTES = 1_000_000;

export interface Codecs<T, R, P> {
  data: Codec<T>;
  result: Codec<R>;
  progress: Codec<P>;
}

/** Returns the fields that report a handler's result. A result that can't be stored never fails its task. */
export function resultOf<R>(
  codec: Codec<R>,
  value: unknown,
): { result?: Json; dropped?: "too-large" | "unencodable" } | undefined {
  if (value === undefined) return undefined;
  try {
    const result = codec.encode(value as R);
    return Buffer.byteLength(JSON.stringify(result)) > RESULT_BYTES ? { dropped: "too-large" } : { result };
  } catch {
    return { dropped: "unencodable" };
  }
}

/**
 * One run of a task. It fences your handler's writes, and its `signal` aborts if the task is aborted, reaches
 * the queue's time limit or goes to another worker.
 */
export class Attempt<T, R = unknown, P = unknown> extends Guard {
  /** What was submitted. */
  readonly data: T;
  /** Aborts when the worker begins to shut down. If it ends your handler, no attempt is used up. */
  readonly stopping: AbortSignal;
  readonly #link: Link;
  readonly #codecs: Codecs<T, R, P>;
  readonly #steps: Steps;

  /** @internal */
  constructor(link: Link, holding: Holding, codecs: Codecs<T, R, P>, steps: Steps, stopping: AbortSignal) {
    super(holding);
    this.data = codecs.data.decode(holding.grant?.data);
    this.stopping = stopping;
    this.#link = link;
    this.#codecs = codecs;
    this.#steps = steps;
  }

  /** The task's ID, which is the same for all of its attempts. */
  get id(): string {
    return String(this.holding.grant?.task);
  }

  /** The number of this attempt, starting at 1. */
  get number(): number {
    return this.holding.grant?.attempt ?? 1;
  }

  /** Whether the task becomes dead if this attempt fails. */
  get isLast(): boolean {
    return this.holding.grant?.is_last_attempt ?? false;
  }

  get key(): string | undefined {
    return this.holding.grant?.key ?? undefined;
  }

  get group(): string | undefined {
    return this.holding.grant?.group ?? undefined;
  }

  get headers(): Readonly<Record<string, string>> {
    return this.holding.grant?.headers ?? {};
  }

  /**
   * Returns the output that the task has stored under `name`, or else runs `work` and stores its output. A
   * step that returns nothing has the output `null`. Each name must be unique within the task.
   */
  async step<O>(name: string, work: (step: Step<O>) => O | Promise<O>, schema?: Schema<O>): Promise<O> {
    return this.#steps.run(name, work, schema);
  }

  /**
   * Frees the worker for `time` milliseconds, without using up an attempt. This throws, and the handler later
   * starts again from the top, so put the work before a sleep into steps.
   */
  async sleep(name: string, time: number): Promise<void> {
    await this.#steps.sleep(name, time);
  }

  /** Publishes a value of at most 4 KiB to the clients that follow this task. */
  async progress(value: P): Promise<void> {
    await this.#steps.progress(this.#codecs.progress.encode(value));
  }

  /** Keeps the task for `by` more milliseconds. You only need this if the queue has a `patience`. */
  async extend(by: number): Promise<void> {
    const { grant, session, path } = this.holding;
    const query = { grant: grant?.grant, by_ms: duration("by", by, 1) };
    const reply = await session?.send({
      method: "POST",
      route: `tasks/extend${path}`,
      query,
      signals: [this.signal],
    });
    if (reply) this.holding.confirm(reply.as("Grant"), reply.sent);
  }

  /**
   * Lets a transaction complete this task, so that its writes take effect exactly once. If the task is lost,
   * the commit throws `Lost`. After the commit, it no longer matters how the handler ends.
   */
  within(transaction: Transaction): { done(result?: R): void } {
    const { holding } = this;
    const { path } = new Within(transaction, { link: this.#link, path: holding.path });
    return {
      done: (result) => {
        const token = String(this.token);
        transaction.add({ op: "tasks done", path, token, ...resultOf(this.#codecs.result, result) }, ignore);
        transaction.completes.push(holding);
        transaction.afterCommit.push(() => {
          holding.end();
          holding.session?.forget(holding);
        });
      },
    };
  }
}
