// Takes tasks from a queue, runs a handler for each one, and reports how it ended.

import { inspect } from "node:util";
import { AtomixError, Lost, messageOf, NotDone, Undecodable } from "../errors.js";
import type { Link } from "../link.js";
import type { Query } from "../net/request.js";
import { checkFunction } from "../sessions/guard.js";
import { Holding } from "../sessions/holding.js";
import { underGuard } from "../sessions/scope.js";
import { CLOSING_TIME, type Session } from "../sessions/session.js";
import { onGuardLoss, type StopOptions, untilStopped } from "../sessions/stopping.js";
import { duration, happens, ignore, now, sleep } from "../time.js";
import { Attempt, type Codecs, resultOf } from "./attempt.js";
import { Dead, describe, isShortage, Postpone, Retry } from "./failures.js";
import { type History, historyOf } from "./records.js";
import { Steps } from "./steps.js";
import { TimeLimits } from "./time-limit.js";
import { Span } from "./tracing.js";

/** The most requests for tasks that are in flight at once. */
const MAX_TAKES = 64;
/** A larger appetite than this shows that the queue has a backlog. */
const BACKLOG = 4;
/** A handler that blocks the event loop for longer would hold up the reports of the tasks that came with it. */
const BLOCKING = 20;
/** The delay before a task runs again if its last attempt failed through no fault of its own. */
const POSTPONEMENT = 5000;
/** How long to keep a task after its time limit. A release before the cluster's limit would cost no attempt. */
const OVERTIME = 1000;

// eslint-disable-next-line @typescript-eslint/no-invalid-void-type -- A result is optional.
type Returned<R> = R | void;

export type Handler<T, R = unknown, P = unknown> = (
  attempt: Attempt<T, R, P>,
) => Returned<R> | Promise<Returned<R>>;

export interface WorkOptions<T, R = unknown, P = unknown> extends StopOptions {
  /** The most handlers that run at once. The default is 1. */
  concurrency?: number | undefined;
  /**
   * How long running handlers may continue after the worker is told to stop. By default, there is no limit.
   */
  grace?: number | undefined;
  /**
   * Undoes unfinished work. This runs at least once for each task that dies, and for each canceled or aborted
   * task that has begun a step. It is retried until it succeeds.
   */
  undo?: ((attempt: Attempt<T, R, P>, history: History) => unknown) | undefined;
}

/** The request that reports how an attempt ended, and the name that traces have for that. */
interface Ending {
  result: "done" | "failed" | "postponed" | "unreadable";
  route: "done" | "fail" | "postpone";
  query?: Query;
  body?: object | undefined;
}

function endingOf(error: unknown, holding: Holding, hasBegun: boolean): Ending {
  const text = describe(error);
  const isBlameless = !hasBegun || isShortage(error);
  const isSpared = isBlameless && holding.grant?.is_last_attempt && !holding.isSpent;
  if (error instanceof Postpone || isSpared) {
    const query = { delay_ms: error instanceof Postpone ? error.after : POSTPONEMENT };
    return {
      result: hasBegun ? "postponed" : "unreadable",
      route: "postpone",
      query,
      body: { reason: text },
    };
  }

  const body = {
    error: text,
    retry: !(error instanceof Dead),
    retry_after_ms: error instanceof Retry ? error.after : undefined,
  };
  return { result: hasBegun ? "failed" : "unreadable", route: "fail", body };
}

async function report(session: Session, holding: Holding, ending: Ending): Promise<void> {
  const { path, grant } = holding;
  const isPlain = ending.route === "done" && !ending.body;
  if (isPlain && grant && (await session.exchanges.done(holding, grant.grant))) return;
  const query = { grant: grant?.grant, ...ending.query };
  const request = { method: "POST", route: `tasks/${ending.route}${path}`, query } as const;
  try {
    await session.insist({ ...request, body: ending.body });
  } catch (error) {
    // A 0.2.0 gateway can't postpone a task. If we kept it, the process might exit and use up an attempt.
    const isUnrouted = error instanceof NotDone && error.code === "no-route";
    if (isUnrouted && ending.query?.delay_ms === 0) return session.release(holding);
    // A proxy may reject a result, which must not make its task run again.
    if (!(error instanceof NotDone) || ending.route !== "done" || !ending.body) throw error;
    await session.insist({
      ...request,
      body: { dropped: error.code === "too-large" ? "too-large" : "unencodable" },
    });
  }
}

export class Worker<T, R, P> {
  readonly #concurrency: number;
  readonly #takes = new Set<Promise<void>>();
  readonly #running = new Map<Holding, Promise<void>>();
  /** The running tasks that only await their report, and whose successors can be taken in the same request. */
  readonly #done = new Set<Holding>();
  /**
   * How many takes to keep in flight. Each costs the cluster a write, so this grows only while they succeed.
   */
  #appetite = 1;
  /** Whether the latest attempt completed its task. */
  #hasSucceeded = false;
  readonly #timeLimits: TimeLimits;

  constructor(
    private readonly link: Link,
    private readonly path: string,
    private readonly codecs: Codecs<T, R, P>,
    private readonly handler: Handler<T, R, P>,
    private readonly options: WorkOptions<T, R, P>,
  ) {
    for (const callback of [handler, options.undo ?? handler]) checkFunction(callback);
    duration("grace", options.grace);
    this.#timeLimits = new TimeLimits(link.transport, path);
    this.#concurrency = options.concurrency ?? 1;
    if (!Number.isInteger(this.#concurrency) || this.#concurrency < 1) {
      throw new RangeError("`concurrency` must be an integer of at least 1");
    }
  }

  run(): Promise<void> {
    return untilStopped(this.link, this.options, async (stopping) => {
      const abandon = new AbortController();
      const forget = onGuardLoss(() => abandon.abort());
      const cutShort = [abandon.signal, this.link.closing];
      abandon.signal.addEventListener("abort", () =>
        this.#loseAll("its worker lost the guard that it runs under"),
      );
      this.#pump(stopping);
      await sleep(Infinity, [stopping.signal]).catch(ignore);

      const grace = sleep(this.options.grace ?? Infinity, cutShort, true).catch(ignore);
      await Promise.all(this.#takes);
      // Tell the queue, so that no task's last attempt waits for this worker.
      for (const session of new Set([...this.#running.keys()].map(({ session }) => session))) {
        session
          ?.send({ method: "POST", route: `tasks/stopping${this.path}`, isBackground: true })
          .catch(ignore);
      }
      await happens(Promise.race([grace, Promise.all(this.#running.values())]), Infinity);
      this.#loseAll("its worker has stopped");
      await happens(Promise.all(this.#running.values()), CLOSING_TIME);
      forget();
      abandon.abort();
    });
  }

  #loseAll(cause: string): void {
    for (const holding of this.#running.keys()) holding.lose(cause);
  }

  /** Starts as many takes as there is capacity for. */
  #pump(stopping: AbortController): void {
    const hasRoom = (): boolean =>
      this.#takes.size < Math.min(this.#appetite, this.#concurrency - this.#running.size + this.#done.size);
    while (!stopping.signal.aborted && hasRoom()) {
      const take = this.#take(stopping).then((holding) => {
        this.#takes.delete(take);
        this.#appetite = Math.max(
          1,
          Math.min(this.#appetite + (holding ? 1 : -1), MAX_TAKES, this.#concurrency),
        );
        if (holding) {
          const handling = this.#handle(holding, stopping).then(() => {
            this.#done.delete(holding);
            this.#running.delete(holding);
            this.#pump(stopping);
          });
          this.#running.set(holding, handling);
        }
        this.#pump(stopping);
      });
      this.#takes.add(take);
    }
  }

  async #take(stopping: AbortController): Promise<Holding | undefined> {
    const holding = new Holding("task", this.path, { undo: this.options.undo && true });
    // The queue only slows down a failing worker if its takes wait.
    holding.expectsTask = this.#appetite > BACKLOG && this.#hasSucceeded;
    try {
      if (!(await this.link.grants.acquire(holding, Infinity, [stopping.signal]))) return undefined;
      if (!stopping.signal.aborted) return holding;
      await this.link.grants.release(holding);
    } catch (error) {
      if (
        error instanceof AtomixError &&
        ["full", "unreadable", "needs-upgrade"].includes(error.code ?? "")
      ) {
        this.link.transport.warnRarely(`the worker for ${this.path} will try again: ${error.message}`);
        await sleep(1000, [stopping.signal]).catch(ignore);
      } else {
        stopping.abort(error);
      }
    }
    return undefined;
  }

  async #handle(holding: Holding, stopping: AbortController): Promise<void> {
    const { task, attempt, headers } = holding.grant ?? {};
    const { session } = holding;
    const span = Span.processing(this.path, headers ?? {});
    span.set("messaging.message.id", String(task));
    span.set("atomix.attempt", attempt ?? 1);
    const warn = (text: string): void => this.link.transport.warn(`task ${task} of ${this.path}: ${text}`);
    const unwatch = this.#timeLimits.watch(holding);
    // Give each task its own turn of the event loop, so that the previous one is reported first.
    if (session?.exchanges.isPaused) await new Promise(setImmediate);
    const began = now();
    const calling = span.run(() => this.#call(holding, stopping.signal, warn));
    if (now() > began + BLOCKING) session?.exchanges.pause(1000);
    const ending = await calling;
    this.#hasSucceeded = ending.route === "done";
    unwatch();
    let result: string = ending.result;
    try {
      if (holding.isEnded) {
        result = "done";
      } else if (holding.isCompleting || holding.loss()) {
        // A handler that returns after a loss may only have noticed its signal, so that isn't a success. If a
        // transaction did complete the task, releasing it has no effect. Otherwise, it prevents a late
        // commit.
        result = "lost";
        if (holding.isOutOfTime && session) {
          const release = (): Promise<void> => sleep(OVERTIME, [], true).then(() => session.release(holding));
          await happens(session.giveBack(holding, release).catch(ignore), CLOSING_TIME);
        } else {
          await this.link.grants.release(holding);
        }
      } else if (session) {
        const reporting = session.giveBack(holding, () => report(session, holding, ending));
        if (this.#hasSucceeded && this.#appetite > BACKLOG) {
          this.#done.add(holding);
          this.#pump(stopping);
        }
        if (!(await happens(reporting, this.link.settings.timeout))) warn("its result isn't confirmed yet");
      }
    } catch (error) {
      result = "lost";
      warn(`couldn't report its result: ${messageOf(error)}`);
      // A lost task holds up its group until it is released. Any other would run again at once, so leave that
      // to a later renewal.
      if (error instanceof Lost) await happens(session?.release(holding).catch(ignore), CLOSING_TIME);
    }
    span.set("atomix.result", result);
    if (["failed", "unreadable", "lost"].includes(result)) span.fail(result);
    span.end();
  }

  async #call(holding: Holding, stopping: AbortSignal, warn: (text: string) => void): Promise<Ending> {
    const { link, codecs } = this;
    const steps = new Steps(link, holding);
    let hasBegun = false;
    try {
      const attempt = new Attempt(link, holding, codecs, steps, stopping);
      const undo = holding.grant?.is_undo ? this.options.undo : undefined;
      const history =
        undo &&
        (await link.persist(() => link.get(`tasks/history${this.path}`, { id: attempt.id }, attempt)));
      hasBegun = true;
      holding.isSpent = attempt.isLast && attempt.number === 1;
      const work = (): unknown =>
        undo && history ? undo(attempt, historyOf(this.path, history)) : this.handler(attempt);
      const value = await underGuard({ link, holding }, work);
      if (steps.verdict) throw steps.verdict;
      if (undo || value === undefined) return { result: "done", route: "done" };
      // A handler may return something by accident, which must not end up in the cluster's log.
      const { grant } = holding;
      const isUnwanted = grant && "keeps_result" in grant && grant.keeps_result === false;
      const body = isUnwanted ? { dropped: "not-kept" } : resultOf(codecs.result, value);
      return { result: "done", route: "done", body };
    } catch (thrown) {
      // A handler that gives up because of `attempt.stopping` hasn't failed.
      const isStop =
        stopping.aborted && [thrown, (thrown as Error | undefined)?.cause].includes(stopping.reason);
      const postponement =
        isStop && !holding.isSpent ? new Postpone("its worker stopped", { after: 0 }) : undefined;
      const error = steps.verdict ?? postponement ?? thrown;
      const ending = endingOf(error, holding, hasBegun);
      const loss = holding.loss();
      const isExpected = [Retry, Dead, Undecodable, Lost].some((kind) => error instanceof kind);
      if (loss) warn(loss.message);
      else if (!(error instanceof Postpone)) warn(isExpected ? messageOf(error) : inspect(error));
      // A sleep isn't one of the task's errors.
      return error === steps.sleeping ? { ...ending, body: undefined } : ending;
    }
  }
}
