// Takes a task away from its handler at the queue's time limit, even if the cluster is unreachable by then.
//
// A task's validity runs out at the time limit or at the queue's `patience`, and the cluster doesn't say
// which. Only the time limit must stop the handler, so the worker reads the queue's settings.

import { Unavailable } from "../errors.js";
import type { Transport } from "../net/transport.js";
import type { Holding } from "../sessions/holding.js";
import { now } from "../time.js";

/** The longest delay before the settings are read. A task that finishes sooner costs no extra request. */
const LOOKUP_DELAY = 500;
/** The most by which a handler is stopped early, so that it has ended when the next attempt starts. */
const HEAD_START = 100;
/** Caps the head start at this fraction of the limit, because the handler might still finish in time. */
const HEAD_START_SHARE = 0.02;

export class TimeLimits {
  #lookup: { started: number; limit: Promise<number | null | undefined> } | undefined;

  constructor(
    private readonly transport: Transport,
    private readonly path: string,
  ) {}

  /** Sets the time limit of a task that has just arrived. Returns the function to call when it has ended. */
  watch(task: Holding): () => void {
    const delay = Math.max(0, Math.min(LOOKUP_DELAY, (task.validUntil - now()) / 2));
    const timer = setTimeout(() => void this.#enforce(task), delay).unref();
    return () => clearTimeout(timer);
  }

  async #enforce(task: Holding): Promise<void> {
    for (let since = task.arrived; !task.isEnded && !task.loss(); since = now()) {
      try {
        const limit = await this.#limitSince(since);
        if (limit) task.limitTo(task.arrived + limit - Math.min(HEAD_START, limit * HEAD_START_SHARE));
        return;
      } catch (error) {
        // If we may not read the settings, only the cluster can report the loss.
        if (!(error instanceof Unavailable)) return;
      }
    }
  }

  /** All tasks that arrived before a read started share its result. */
  #limitSince(since: number): Promise<number | null | undefined> {
    if (!this.#lookup || this.#lookup.started < since) {
      const request = { method: "GET", route: `tasks/settings${this.path}`, isBackground: true } as const;
      const started = now();
      const limit = this.transport.send(request).then((reply) => reply.as("TaskSettings").time_limit_ms);
      this.#lookup = { started, limit };
    }
    return this.#lookup.limit;
  }
}
