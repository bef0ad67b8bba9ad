// The errors with which a handler decides what happens to its task.

import { AtomixError } from "../errors.js";
import { duration } from "../time.js";

interface DelayOptions extends ErrorOptions {
  /** After how many milliseconds the task runs again. */
  after: number;
}

/** Throw this from a handler to fail the attempt, and to choose the delay instead of the queue's backoff. */
export class Retry extends Error {
  override name = "Retry";
  readonly after: number;

  constructor(message: string, options: DelayOptions) {
    super(message, options);
    this.after = duration("after", options.after);
  }
}

/** Throw this from a handler to run the task again later, without using up an attempt. */
export class Postpone extends Error {
  override name = "Postpone";
  readonly after: number;

  constructor(message: string, options: DelayOptions) {
    super(message, options);
    this.after = duration("after", options.after);
  }
}

/** Throw this from a handler to fail the task permanently. */
export class Dead extends Error {
  override name = "Dead";
}

/** @internal Returns whether a full quota, disk, queue or journal caused an error. */
export function isShortage(error: unknown): boolean {
  if (!(error instanceof Error) || error instanceof Retry || error instanceof Dead) return false;
  const codes = ["full", "queue-full", "journal-full"];
  return [error, error.cause].some((it) => it instanceof AtomixError && codes.includes(it.code ?? ""));
}

/** @internal Returns the text that a queue records for an error. It keeps the start and end of a long one. */
export function describe(error: unknown): string {
  const isExpected = [Retry, Postpone, Dead].some((kind) => error instanceof kind);
  if (!(error instanceof Error))
    return typeof error === "string"
      ? error.slice(0, 4096).toWellFormed()
      : "the handler threw something that isn't an Error";
  const calls = error.stack?.split("\n").filter((line) => /^\s+at /.test(line)) ?? [];
  const lines = isExpected ? [error.message] : [`${error.name}: ${error.message}`, ...calls.slice(0, 3)];
  return lines
    .map((line) => line.slice(0, 4096))
    .join("\n")
    .toWellFormed();
}
