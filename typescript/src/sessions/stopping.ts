import { Closed, Lost } from "../errors.js";
import type { Link } from "../link.js";
import { onAbort } from "../time.js";
import { sharedController } from "./holding.js";
import { currentGuards } from "./scope.js";

export interface StopOptions {
  /** Stops the work, which then finishes normally. If you pass no signal, SIGTERM does that. */
  signal?: AbortSignal | undefined;
}

/** The reason for an orderly stop. */
class Stop extends Error {
  override name = "AbortError";
}

/** All workers share one listener, because Node.js warns if SIGTERM has more than ten. */
const stops = new Set<() => void>();

function stopAll(): void {
  const all = [...stops];
  stops.clear();
  for (const stop of all) stop();
}

/** Calls `stop` at the next SIGTERM. Returns a function to undo this. */
function onSigterm(stop: () => void): () => void {
  if (stops.size === 0) process.once("SIGTERM", stopAll);
  stops.add(stop);
  return () => {
    if (stops.delete(stop) && stops.size === 0) process.off("SIGTERM", stopAll);
  };
}

/**
 * Runs a worker or a shard member until it is told to stop, its client is closed or one of its guards is
 * lost. `work` can also abort the controller itself, with an error that this function then throws.
 */
export async function untilStopped(
  link: Link,
  { signal }: StopOptions,
  work: (stopping: AbortController) => Promise<void>,
): Promise<void> {
  link.closing.throwIfAborted();
  link.checkOutsideTransaction("this worker");
  const stopping = sharedController();
  const stop = (): void => stopping.abort(new Stop("the worker is stopping"));
  const guards = currentGuards().map(({ holding }) => holding.signal);
  for (const guard of guards) guard.throwIfAborted();
  if (signal?.aborted) return;
  const undo = [onAbort([signal, link.closing], stop), onAbort(guards, (loss) => stopping.abort(loss))];
  if (!signal) undo.push(onSigterm(stop));
  try {
    await work(stopping);
  } finally {
    for (const forget of undo) forget();
  }
  const reason: unknown = stopping.signal.reason;
  if (!(reason instanceof Stop || reason instanceof Closed)) throw reason;
}

/** Calls `listener` when one of the guards that the caller runs under is lost. Returns how to undo that. */
export function onGuardLoss(listener: (loss: Lost) => void): () => void {
  const signals = currentGuards().map(({ holding }) => holding.signal);
  return onAbort(signals, (loss) => listener(loss as Lost));
}
