import { Lost, NotAcquired } from "../errors.js";
import type { CallOptions, Link } from "../link.js";
import { duration, endOfWait, now } from "../time.js";
import type { Holding } from "./holding.js";
import { currentGuards, underGuard } from "./scope.js";

export interface WaitOptions extends CallOptions {
  /** How long to wait. By default, the wait is unlimited, and continues through outages. */
  timeout?: number | undefined;
}

/** Something that the cluster has granted to your callback, and that the client keeps renewing. */
export class Grant {
  /** @internal */
  readonly holding: Holding;

  /** @internal */
  constructor(holding: Holding) {
    this.holding = holding;
    // Logging a grant must not reveal its session.
    Object.defineProperty(this, "holding", { enumerable: false });
  }

  get path(): string {
    return this.holding.path;
  }

  /** Aborts with a `Lost` error when the grant is lost. Pass it to `fetch` and your other waits. */
  get signal(): AbortSignal {
    this.holding.loss();
    return this.holding.signal;
  }

  /** For how many more milliseconds nobody else can get the grant, even if all renewals fail. */
  get validFor(): number {
    return this.holding.loss() || this.holding.isEnded ? 0 : Math.max(0, this.holding.validUntil - now());
  }

  /**
   * Throws `Lost` unless the grant is valid for at least `need` more milliseconds. Call this before a step
   * that Atomix can't fence. It reads the clock itself, so it also works in code that blocks the event loop.
   */
  check(need = 0): void {
    if (this.validFor > duration("need", need)) return;
    const state = this.holding.isEnded ? "was already released" : `has less than ${need || 1} ms left`;
    throw this.holding.loss() ?? new Lost(`${this.holding.toString()} ${state}`);
  }
}

/** A grant that has one holder at a time. The cluster rejects your callback's writes once it is lost. */
export class Guard extends Grant {
  /** The fencing token, which is higher for each new holder. Have other systems reject lower tokens. */
  get token(): bigint {
    return BigInt(this.holding.grant?.token ?? 0);
  }
}

export function checkFunction(work: unknown): void {
  if (typeof work !== "function" || Object.prototype.toString.call(work).includes("Generator")) {
    throw new TypeError("the callback must be an ordinary or async function");
  }
}

/** Acquires a grant, runs `work` under it, and releases it. */
export async function hold<G extends Grant, T>(
  link: Link,
  grant: G,
  work: (grant: G) => T | Promise<T>,
  { timeout, signal }: WaitOptions,
): Promise<T> {
  const { holding } = grant;
  checkFunction(work);
  const signals = [signal, ...currentGuards().map((guard) => guard.holding.signal)];
  if (!(await link.grants.acquire(holding, endOfWait(timeout), signals))) {
    throw new NotAcquired(`${holding.toString()} was still taken after ${timeout} ms`, { code: "held" });
  }
  let result: T;
  try {
    const run = (): T | Promise<T> => work(grant);
    // A membership excludes nobody, so it doesn't restrict writes.
    result = await (holding.kind === "membership" ? run() : underGuard({ link, holding }, run));
  } catch (error) {
    // Node.js wraps the reason of a signal in an `AbortError`.
    const loss = holding.loss();
    throw loss && error instanceof Error && error.name === "AbortError" ? loss : error;
  } finally {
    await link.grants.release(holding);
  }
  const loss = holding.loss();
  if (loss) throw loss;
  return result;
}
