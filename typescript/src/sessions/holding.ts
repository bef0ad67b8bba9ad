import { randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import { Lost } from "../errors.js";
import type { Query } from "../net/request.js";
import { now } from "../time.js";
import type { Wire } from "../wire.js";
import type { Session } from "./session.js";

type Kind = Wire["GrantKind"];

/** Returns a controller whose signal any number of calls can listen to. */
export function sharedController(): AbortController {
  const controller = new AbortController();
  setMaxListeners(0, controller.signal);
  return controller;
}

/** Identifies a grant within its session, which has at most one grant in each slot. */
export function slotOf({ kind, path, idempotency_key, grant }: Partial<Wire["LostGrant"]>): string {
  return `${kind} ${path} ${kind === "task" ? idempotency_key : kind === "shard" ? grant : ""}`;
}

/** A request for a lock, task or other grant, which then tracks the grant until it is released or lost. */
export class Holding {
  /** The idempotency key that tells the cluster which requests are repeats of this one. */
  key: string = randomUUID();
  slot: string;
  session: Session | undefined;
  grant: Wire["Grant"] | undefined;
  /** When the grant arrived. A renewal that was sent earlier may not list it. */
  arrived = Infinity;
  validUntil = 0;
  /** Whether the application has stopped relying on the grant. */
  isEnded = false;
  /** Whether the queue probably has a task ready, so that the request needn't wait. */
  expectsTask = false;
  /** Whether a transaction may have completed the task. */
  isCompleting = false;
  /** Whether a handler has started the task's only attempt, so that the task must not run again. */
  isSpent = false;
  /** The request that releases the grant or reports on it, once there is one. */
  returning: Promise<void> | undefined;
  /** The pending writes that carry the grant's fence. They must finish before it is released. */
  readonly writes = new Set<Promise<unknown>>();
  /** Whether the client took the task away at its time limit, which the cluster may not have reached yet. */
  isOutOfTime = false;
  #limit = Infinity;
  #loss: Lost | undefined;
  #controller: AbortController | undefined;
  #timer: NodeJS.Timeout | undefined;

  constructor(
    readonly kind: Kind,
    readonly path: string,
    readonly query?: Query,
    public body?: object,
  ) {
    this.slot = slotOf({ kind, path, idempotency_key: this.key });
  }

  toString(): string {
    return `the ${this.kind} at ${this.path}`;
  }

  get signal(): AbortSignal {
    this.#controller ??= sharedController();
    if (this.#loss) this.#controller.abort(this.#loss);
    return this.#controller.signal;
  }

  /** Returns why the grant was lost, if it was. This works even if the event loop has been blocked. */
  loss(): Lost | undefined {
    if (this.session && this.grant && !this.isEnded && !this.#loss) {
      this.session.catchUp();
      if (now() >= this.#keptUntil) this.#lapse();
    }
    return this.#loss;
  }

  /** Extends the validity with a response to a request that was sent at `sent`. */
  confirm(grant: Wire["Grant"], sent: number): void {
    this.validUntil = Math.max(this.validUntil, sent + grant.valid_for_ms);
    this.grant = { ...this.grant, ...grant, grant: Math.max(grant.grant, this.grant?.grant ?? 0) };
    if (this.arrived === Infinity) {
      this.arrived = now();
      this.#tickLater();
    }
  }

  /** Makes a task lapse at `time`. It remains valid for longer if its limit was set after it had started. */
  limitTo(time: number): void {
    this.#limit = time;
    if (this.isEnded || this.loss()) return;
    clearTimeout(this.#timer);
    this.#tickLater();
  }

  lose(cause: string, isLate = false): void {
    if (this.#loss || (this.isEnded && !isLate)) return;
    this.#loss = new Lost(`lost ${this.toString()}: ${cause}`);
    clearTimeout(this.#timer);
    this.#controller?.abort(this.#loss);
  }

  /** Records that the application no longer relies on the grant. */
  end(): void {
    this.loss();
    this.isEnded = true;
    clearTimeout(this.#timer);
  }

  /** Up to its time limit, a task lasts as long as its session, as its queue may accept a late result. */
  get #keptUntil(): number {
    const late = this.kind === "task" ? Math.min(this.session?.validUntil ?? 0, this.#limit) : 0;
    return Math.max(this.validUntil, late);
  }

  #lapse(): void {
    this.isOutOfTime = !this.#loss && now() >= this.#limit;
    const obstacle = this.session?.obstacle ?? "no response, or a paused process";
    this.lose(
      this.isOutOfTime ? "it reached the queue's time limit" : `it wasn't renewed in time (${obstacle})`,
    );
  }

  /** The timer also keeps the process alive. It is short, because timers stop while the machine sleeps. */
  #tickLater(): void {
    const left = (now() < this.validUntil ? this.validUntil : this.#keptUntil) - now();
    this.#timer = setTimeout(
      () => {
        if (this.loss()) return;
        // Only the cluster knows whether it has taken away a task that has run out of time.
        if (now() >= this.validUntil) this.session?.renewSoon();
        this.#tickLater();
      },
      Math.max(1, Math.min(left, 1000)),
    );
  }
}
