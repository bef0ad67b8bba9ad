// Clocks, durations and waits that signals can interrupt. All times are in milliseconds.

import { uptime } from "node:os";

/** The signals that end a wait. `AbortSignal.any` isn't used, because it leaks memory in Node.js 20. */
export type Signals = readonly (AbortSignal | undefined)[];

/** The longest delay that a timer supports. */
const LONGEST_DELAY = 2 ** 31 - 1;

// An application's tests may replace the global clocks.
const wallClock = Date.now;
const { hrtime } = process;

/** Returns the time on a clock that all threads share, but that stops while the machine is suspended. */
function monotonic(): number {
  const [seconds, nanoseconds] = hrtime();
  return seconds * 1e3 + nanoseconds / 1e6;
}

const boot = uptime() * 1e3 - monotonic();
let skew = wallClock() - monotonic();
let suspended = 0;

/** Returns the time on a clock that never goes back, and that counts the time in which the machine slept. */
export function now(): number {
  const time = monotonic();
  // The uptime includes suspensions, but is too slow to read unless the wall clock has jumped.
  if (Math.abs(wallClock() - time - skew) > 50) {
    skew = wallClock() - time;
    suspended = Math.max(suspended, uptime() * 1e3 - time - boot);
  }
  return time + suspended;
}

/** A point in time in a form that another thread can read. */
export type Stamp = readonly [monotonic: number, wall: number];

export function toStamp(time: number): Stamp {
  const age = now() - time;
  return [monotonic() - age, wallClock() - age];
}

/** Converts a stamp to this thread's clock. If the two clocks disagree, the earlier time wins. */
export function fromStamp([time, wall]: Stamp): number {
  return now() - Math.max(monotonic() - time, wallClock() - wall);
}

/** Validates one of the application's durations, and rounds it up to whole milliseconds. */
export function duration<T extends number | undefined>(name: string, value: T, least = 0): T {
  if (value === undefined) return value;
  if (typeof value !== "number" || !(Math.ceil(value) >= least && value >= 0)) {
    throw new RangeError(`\`${name}\` must be a number of milliseconds, and at least ${least}`);
  }
  return Math.min(Math.ceil(value), Number.MAX_SAFE_INTEGER) as T;
}

/** Returns when a wait with this timeout ends. */
export function endOfWait(timeout: number | undefined): number {
  return now() + (duration("timeout", timeout) ?? Infinity);
}

export function throwIfAborted(signals: Signals = []): void {
  for (const signal of signals) signal?.throwIfAborted();
}

/** All of our waits share one event listener, because Node.js warns if a signal has more than ten. */
const listeners = new WeakMap<AbortSignal, Set<(reason: unknown) => void>>();

function notifyAll({ target }: Event): void {
  const signal = target as AbortSignal;
  for (const listener of listeners.get(signal) ?? []) listener(signal.reason);
}

/** Calls `listener` with the reason when a signal is aborted from now on. Returns a function to undo this. */
export function onAbort(signals: Signals | undefined, listener: (reason: unknown) => void): () => void {
  const active = signals?.filter((signal): signal is AbortSignal => signal?.aborted === false) ?? [];
  for (const signal of active) {
    const waiting = listeners.get(signal) ?? new Set();
    if (waiting.size === 0) signal.addEventListener("abort", notifyAll);
    listeners.set(signal, waiting.add(listener));
  }
  return () => {
    for (const signal of active) {
      const waiting = listeners.get(signal);
      if (waiting?.delete(listener) && waiting.size === 0) signal.removeEventListener("abort", notifyAll);
    }
  };
}

/**
 * Waits for `event`, and returns `false` if the time passes first. Throws the reason of an aborted signal.
 * The wait keeps the process alive, unless it is in the background.
 */
export async function happens(
  event: Promise<unknown> | undefined,
  time: number,
  signals?: Signals,
  isBackground = false,
): Promise<boolean> {
  throwIfAborted(signals);
  let timer: NodeJS.Timeout | undefined;
  let forget: (() => void) | undefined;
  try {
    return await new Promise<boolean>((resolve, reject) => {
      const start = (left: number): void => {
        const next = (): void => (left > LONGEST_DELAY ? start(left - LONGEST_DELAY) : resolve(false));
        timer = setTimeout(next, Math.max(0, Math.min(left, LONGEST_DELAY)));
        if (isBackground) timer.unref();
      };
      start(time);
      forget = onAbort(signals, reject);
      event?.then(() => resolve(true), reject);
    });
  } finally {
    clearTimeout(timer);
    forget?.();
  }
}

export async function sleep(time: number, signals?: Signals, isBackground = false): Promise<void> {
  await happens(undefined, time, signals, isBackground);
}

/** Returns how long to pause after this many failures in a row. */
export function backoff(failures: number): number {
  return Math.min(10 * 2 ** failures, 500) * (0.5 + Math.random());
}

export function ignore(): void {
  // The caller has no use for the result or the error.
}
