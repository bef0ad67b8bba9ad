// The requests that an attempt makes with its fencing token: steps, sleeps and progress. All are safe to
// repeat.

import { randomUUID } from "node:crypto";
import { AtomixError, Lost, messageOf } from "../errors.js";
import type { Link } from "../link.js";
import type { Query, Reply, Request } from "../net/request.js";
import { type Transaction, Within } from "../resources/transaction.js";
import { checkFunction } from "../sessions/guard.js";
import type { Holding } from "../sessions/holding.js";
import { duration, ignore, now } from "../time.js";
import { Codec, type Schema } from "../values/codec.js";
import type { Json } from "../values/tagged.js";
import { Dead, Postpone } from "./failures.js";

export interface Step<T> {
  /** The same for all runs of this step. Pass it to the service that you call as its idempotency key. */
  readonly key: string;
  /** Stores the step's output in a transaction, so that the transaction's writes take effect exactly once. */
  within(transaction: Transaction): { done(output: T): void };
}

export class Steps {
  /** Set once the attempt has to end in a certain way, even if the handler catches this error. */
  verdict: Postpone | Dead | undefined;
  /** The sleep that ended the attempt, if any. */
  sleeping: Postpone | undefined;

  constructor(
    private readonly link: Link,
    private readonly holding: Holding,
  ) {}

  async run<T>(name: string, work: (step: Step<T>) => T | Promise<T>, schema?: Schema<T>): Promise<T> {
    checkFunction(work);
    const { link, holding } = this;
    const codec = new Codec(`the step ${JSON.stringify(name)} of ${holding.path}`, schema);
    const begun = (await this.#begin({ name })).as("StepState");
    if (begun.state !== "run") return codec.decode("output" in begun ? begun.output : null);

    const encode = (output: T): Json => {
      try {
        return output === undefined ? null : codec.encode(output);
      } catch (error) {
        // A retry would only repeat the work, and then fail in the same way.
        throw (this.verdict ??= new Dead(
          `the step ${JSON.stringify(name)} has an invalid output: ${messageOf(error)}`,
        ));
      }
    };
    let committed: Json | undefined;
    const within = (transaction: Transaction): { done(output: T): void } => ({
      done: (output) => {
        const { path } = new Within(transaction, { link, path: holding.path });
        const value = encode(output);
        transaction.add({ op: "tasks step", path, token: this.#token, name, value }, ignore);
        transaction.afterRejection.push((error) => this.#judge(error, true));
        transaction.afterCommit.push(() => (committed = value));
      },
    });
    const output = await work({ key: begun.key, within });
    if (committed !== undefined) return codec.decode(committed);
    // The first output that was stored wins, so the response may have a different one.
    const reply = await this.#send("POST", "finish-step", { query: { name }, body: encode(output) });
    return codec.decode(reply.as("StepOutput").output);
  }

  async sleep(name: string, time: number): Promise<void> {
    if (typeof time !== "number") throw new RangeError("a sleep needs a number of milliseconds");
    const begun = (await this.#begin({ name, sleep_ms: duration("time", time) })).as("StepState");
    if (begun.state !== "sleeping") return;
    this.sleeping ??= new Postpone("the task is sleeping", { after: begun.delay_ms });
    throw (this.verdict ??= this.sleeping);
  }

  async progress(body: Json): Promise<void> {
    const { writes } = this.holding;
    // If the handler doesn't await this, the report of its result must not overtake it.
    const sending = this.#send("PUT", "progress", { body });
    writes.add(sending);
    await sending.finally(() => writes.delete(sending));
  }

  get #token(): string {
    return String(this.holding.grant?.token);
  }

  #begin(query: Query): Promise<Reply> {
    if (this.verdict) throw this.verdict;
    this.link.checkOutsideTransaction("this step");
    return this.#send("POST", "begin-step", { query, headers: { "idempotency-key": randomUUID() } });
  }

  /** Keeps trying for as long as the attempt lasts, because giving up could mean repeating finished work. */
  async #send(method: "PUT" | "POST", aspect: string, details: Partial<Request>): Promise<Reply> {
    const { link, holding } = this;
    const [route, query] = [`tasks/${aspect}${holding.path}`, { ...details.query, token: this.#token }];
    holding.loss();
    try {
      return await link.persist(() => {
        // If the handler has ended without awaiting this request, no signal will end it.
        if (holding.isEnded && now() >= (holding.session?.validUntil ?? 0)) {
          throw new Lost(`${holding.toString()} has already ended`);
        }
        return link.transport.send({ ...details, method, route, query, signals: [holding.signal] });
      });
    } catch (error) {
      if (error instanceof Lost) holding.lose("the cluster has taken it away");
      throw this.#judge(error, aspect === "finish-step");
    }
  }

  /** Makes an error permanent if a retry would repeat the step's work, only to fail in the same way. */
  #judge(error: unknown, hasOutput: boolean): unknown {
    const code = error instanceof AtomixError ? error.code : undefined;
    const isPermanent = code === "permanent" || (code === "too-large" && hasOutput);
    return isPermanent ? (this.verdict ??= new Dead(messageOf(error), { cause: error })) : error;
  }
}
