/** Whether a failed call changed anything in the cluster. */
export type Effect = "not-done" | "unknown" | "done";

interface Details {
  code?: string | undefined;
  cause?: unknown;
}

/**
 * The base class of the errors that Atomix reports. Its `effect` tells you whether you can repeat the call.
 *
 * An invalid argument that the client detects locally is a `TypeError` or a `RangeError` instead.
 */
export abstract class AtomixError extends Error {
  abstract readonly effect: Effect;
  /**
   * The HTTP API's `reason` or else its `code`, such as `"forbidden"` or `"queue-full"`, if the error has
   * one.
   */
  readonly code: string | undefined;

  constructor(message: string, { code, cause }: Details = {}) {
    super(message, cause === undefined ? undefined : { cause });
    this.code = code;
  }
}

/** The call changed nothing, and can't take effect later either, so you can safely repeat it. */
export class NotDone extends AtomixError {
  override name = "NotDone";
  readonly effect = "not-done";
}

/** No server was able to handle the call before the client's `timeout`. */
export class Unavailable extends NotDone {
  override name = "Unavailable";
}

/** The cluster doesn't recognize the client's credentials, or a permission is missing. */
export class Denied extends NotDone {
  override name = "Denied";
}

/** One of a transaction's conditions is false. */
export class Unmet extends NotDone {
  override name = "Unmet";
}

/** Other writes kept changing what a transaction or an `update` had read, until the client's `timeout`. */
export class Conflict extends NotDone {
  override name = "Conflict";
}

/** A wait for a lock, a leadership or permits timed out. */
export class NotAcquired extends NotDone {
  override name = "NotAcquired";
}

/** The client or the view is closed. */
export class Closed extends NotDone {
  override name = "Closed";
}

/**
 * A stored value doesn't match the handle's schema. The validator's issues, which may quote it, are left out.
 */
export class Undecodable extends NotDone {
  override name = "Undecodable";
  /** The position of the value, if it is a journal's item. To skip the item, continue after it. */
  declare readonly position?: string;
}

/** A subscriber may have missed messages. To continue with later ones, pass `onGap` to `subscribe`. */
export class Lagged extends NotDone {
  override name = "Lagged";
}

/** A journal has dropped the reader's next item, because of its retention. */
export class Dropped extends NotDone {
  override name = "Dropped";
  /** The position after which you can read everything that is left. */
  readonly oldest: string;

  constructor(message: string, oldest: string) {
    super(message, { code: "dropped" });
    this.oldest = oldest;
  }
}

/** A write may have been applied, or may still be applied later. Repeating the call could apply it twice. */
export class Unknown extends AtomixError {
  override name = "Unknown";
  readonly effect = "unknown";
  readonly #resend: (() => Promise<unknown>) | undefined;

  /** @internal */
  constructor(message: string, details: Details, resend?: () => Promise<unknown>) {
    super(message, details);
    this.#resend = resend;
  }

  /**
   * Sends the same write again, so that it takes effect at most once, and returns the original call's result.
   * This works for 9 minutes after that call. It throws `Unknown` again if the outcome is still unknown, or
   * `Lost` if a lost guard prevents another attempt.
   */
  retry(): Promise<unknown> {
    return this.#resend?.() ?? Promise.reject(this);
  }
}

/** A write took effect, but its result is unavailable. You should not repeat the write. */
export class ResultLost extends AtomixError {
  override name = "ResultLost";
  readonly effect = "done";
}

/**
 * You can no longer rely on a lock, permit, leadership, membership, shard or task, so you must stop its work.
 *
 * If a write fails with this error, its `effect` is `"not-done"`. Otherwise, it is `"unknown"`, because the
 * work may have made writes before the loss.
 */
export class Lost extends AtomixError {
  override name = "Lost";
  readonly effect: Effect;

  constructor(message: string, effect: Effect = "unknown") {
    super(message, { code: "lost" });
    this.effect = effect;
  }
}

/** @internal */
export function messageOf(error: unknown): string {
  // A failure to connect to any of a name's addresses has no message of its own.
  if (error instanceof AggregateError && !error.message) return error.errors.map(messageOf).join(", ");
  return error instanceof Error ? error.message : String(error);
}
