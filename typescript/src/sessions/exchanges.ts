// Combines a busy worker's reports and takes into few requests.
//
// This is only a shortcut. Its callers repeat whatever didn't succeed as a single request, with the same grant
// number or key.

import type { Reply, Request } from "../net/request.js";
import { ATTEMPT_TIME } from "../net/transport.js";
import { now } from "../time.js";
import type { Wire } from "../wire.js";
import type { Holding } from "./holding.js";

/** The most parts in one request. With more, the client and the server would wait for each other. */
const PARTS = 32;
/** How long to do without the shortcut after a failure, for example because the server is older. */
const PAUSE = 10_000;

interface Batch {
  done: number[];
  take: string[];
  result: Promise<(Wire["ExchangedTasks"] & { sent: number }) | undefined>;
}

export class Exchanges {
  readonly #open = new Map<string, Batch>();
  #pausedUntil = -Infinity;

  constructor(private readonly send: (request: Request, deadline: number) => Promise<Reply>) {}

  get isPaused(): boolean {
    return now() < this.#pausedUntil;
  }

  /** Does without the shortcut for a while. */
  pause(time: number): void {
    this.#pausedUntil = Math.max(this.#pausedUntil, now() + time);
  }

  /** Returns whether the task was completed. */
  async done(holding: Holding, grant: number): Promise<boolean> {
    const batch = this.#batchFor(holding);
    batch?.done.push(grant);
    return (await batch?.result)?.done.includes(grant) ?? false;
  }

  /** Returns the task if one was taken, and a time just before the request was sent. */
  async take(holding: Holding): Promise<readonly [Wire["Grant"], number] | undefined> {
    const batch = this.#batchFor(holding);
    batch?.take.push(holding.key);
    const result = await batch?.result;
    const grant = result?.taken.find((it) => it.idempotency_key === holding.key);
    return result && grant && [grant, result.sent];
  }

  /** Returns the batch that is sent at the end of this turn of the event loop. */
  #batchFor({ path, query }: Holding): Batch | undefined {
    if (this.isPaused) return undefined;
    const undo = query?.undo === true;
    const name = `${undo} ${path}`;
    const open = this.#open.get(name);
    if (open && open.done.length + open.take.length < PARTS) return open;

    const [done, take] = [[] as number[], [] as string[]];
    const exchange = async (): Batch["result"] => {
      await new Promise(setImmediate);
      this.#open.delete(name);
      if (done.length + take.length < 2) return undefined;
      const request = { method: "POST", route: `tasks/exchange${path}`, isBackground: true } as const;
      try {
        const content = { headers: { prefer: "steps" }, body: { done, take, undo } };
        const reply = await this.send({ ...request, ...content }, now() + ATTEMPT_TIME);
        return { ...reply.as("ExchangedTasks"), sent: reply.sent };
      } catch {
        this.pause(PAUSE);
        return undefined;
      }
    };
    const batch = { done, take, result: exchange() };
    this.#open.set(name, batch);
    return batch;
  }
}
