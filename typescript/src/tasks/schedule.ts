import { AtomixError, Closed, Lost, messageOf, Unavailable } from "../errors.js";
import type { Link } from "../link.js";
import type { Query } from "../net/request.js";
import { currentGuards } from "../sessions/scope.js";
import { duration, ignore, sleep } from "../time.js";
import type { Json } from "../values/tagged.js";
import { isShortage } from "./failures.js";

const RETRY_PAUSE = 1000;

/** When a task is due: `every` so many milliseconds, or at the times of a `cron` expression. */
export type Times = ({ every: number } | { cron: string; timeZone: string }) & {
  /** What to submit for the times at which no instance was running. The default is `"latest"`. */
  missed?: "latest" | "all" | "skip" | undefined;
  /** How late a time may be before it counts as missed. */
  tolerance?: number | undefined;
};

export function timesOf(times: Times): Query {
  const shared = { missed: times.missed, tolerance_ms: duration("tolerance", times.tolerance) };
  if ("every" in times) return { every_ms: duration("every", times.every, 1), ...shared };
  return { cron: times.cron, time_zone: times.timeZone, ...shared };
}

/** A schedule that this process runs. It keeps the process alive until it or its client is closed. */
export class RunningSchedule implements AsyncDisposable {
  readonly #closing = new AbortController();

  /** @internal */
  static async start(
    link: Link,
    path: string,
    query: Query,
    body: Json,
    signal?: AbortSignal,
  ): Promise<RunningSchedule> {
    link.checkOutsideTransaction("this start of a schedule");
    const schedule = new RunningSchedule();
    const guards = currentGuards().map(({ holding }) => holding.signal);
    const signals = [schedule.#closing.signal, link.closing, signal, ...guards];
    const name = `the schedule ${JSON.stringify(query.name)} of ${path}`;
    let resume: true | undefined;

    /** Submits the tasks that are due, and returns when to do so again. The queue recognizes repeats. */
    const tick = async (isFirst = false): Promise<number> => {
      try {
        const request = {
          method: "POST",
          route: `tasks/schedule${path}`,
          query: { ...query, resume },
        } as const;
        const progress = (await link.transport.send({ ...request, body, signals })).as("ScheduleProgress");
        if (!resume) for (const warning of progress.warnings) link.transport.warn(`${name}: ${warning}`);
        resume = true;
        return progress.call_again_ms;
      } catch (error) {
        const isPassing = isFirst
          ? error instanceof Unavailable || isShortage(error)
          : error instanceof AtomixError;
        if (!isPassing || error instanceof Closed || error instanceof Lost) throw error;
        link.transport.warnRarely(`${name} is delayed, and the client keeps trying: ${messageOf(error)}`);
        return RETRY_PAUSE;
      }
    };
    const run = async (pause: number): Promise<never> => {
      for (; ; pause = await tick()) await sleep(pause, signals);
    };
    run(await tick(true)).catch(ignore);
    return schedule;
  }

  /** Stops running the schedule in this process. */
  close(): void {
    this.#closing.abort();
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.close();
    return Promise.resolve();
  }
}
