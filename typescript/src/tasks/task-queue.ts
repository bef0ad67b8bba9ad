import { NotDone } from "../errors.js";
import type { CallOptions, Link } from "../link.js";
import type { Query, Reply } from "../net/request.js";
import { isOk } from "../resources/cell.js";
import { Handle } from "../resources/handle.js";
import { type Deferred, type Row, timed, type Transaction, Within } from "../resources/transaction.js";
import { type Watch, watchStates } from "../resources/watch.js";
import type { WaitOptions } from "../sessions/guard.js";
import { duration, endOfWait, ignore } from "../time.js";
import { Codec, type Schema } from "../values/codec.js";
import { tag } from "../values/tagged.js";
import type { Wire } from "../wire.js";
import type { Codecs } from "./attempt.js";
import * as records from "./records.js";
import type { History, Outcome, QueueSettings, Task, TaskCounts, TaskState, TaskStatus } from "./records.js";
import { RunningSchedule, type Times, timesOf } from "./schedule.js";
import { Span } from "./tracing.js";
import { type Handler, Worker, type WorkOptions } from "./worker.js";

export interface TaskOptions {
  /** After how many milliseconds the task can run. */
  delay?: number | undefined;
  /** From -128 to 127. Among the tasks that are due, a higher priority runs first. */
  priority?: number | undefined;
  /** Prevents duplicates: the task isn't added if one with this key is waiting or running. */
  key?: string | undefined;
  /** Runs the task after a running one with the same `key`, or replaces the data of a waiting one. */
  rerun?: boolean | undefined;
  /** The tasks of a group run one at a time and in order, unless the queue has a `groupConcurrency`. */
  group?: string | undefined;
  /** Metadata for the handler. If you use OpenTelemetry, the client adds the trace context. */
  headers?: Readonly<Record<string, string>> | undefined;
}

export interface SubmitOptions extends TaskOptions {
  /** For how many milliseconds after the task has finished you can still get its outcome and result. */
  keepResult?: number | undefined;
}

export interface Submitted {
  id: string;
  /** `false` if the queue already had a task with the same `key`, whose `id` this is. */
  isNew: boolean;
}

/** A task's ID, or its key. */
export type TaskRef = string | { key: string };

export interface TaskSchemas<R, P> {
  result?: Schema<R> | undefined;
  progress?: Schema<P> | undefined;
}

/** Thrown if a task that you wait for has no result. Its `status` says why. */
export class NoResult extends NotDone {
  override name = "NoResult";
  readonly status: TaskStatus;

  /** @internal */
  constructor(path: string, status: TaskStatus) {
    super(
      `task ${status.id} of ${path} has no result (${status.noResult ?? status.outcome ?? "still pending"})`,
    );
    this.status = status;
    // Its error and progress may contain the application's data, so keep them out of logs.
    Object.defineProperty(this, "status", { enumerable: false });
  }
}

function refOf(task: TaskRef): { id: string } | { key: string } {
  if (typeof task === "string" ? !/^\d+$/.test(task) : typeof task.key !== "string") {
    throw new TypeError("pass a task's ID, which is a string of digits, or `{ key }`");
  }
  return typeof task === "string" ? { id: task } : { key: task.key };
}

/** Returns the options that have the same form in a query and in a transaction. */
function fieldsOf({ priority, key, rerun, group }: TaskOptions): Omit<TaskOptions, "delay" | "headers"> {
  // The servers would take an empty string for no key or group.
  if ([key, group].some((it) => it !== undefined && (typeof it !== "string" || it === ""))) {
    throw new TypeError("a task's `key` or `group` must be a string that isn't empty");
  }
  return { priority, key, rerun, group };
}

function queryOf(options: TaskOptions): Query {
  return {
    ...fieldsOf(options),
    delay_ms: duration("delay", options.delay),
    headers: JSON.stringify(options.headers),
  };
}

/**
 * Delivers background jobs to workers, and retries those that fail.
 *
 * A task has one worker at a time, but can run more than once. You should therefore make its handler safe to
 * repeat, divide it into steps, or complete it in a transaction.
 */
export class TaskQueue<T, R = unknown, P = unknown> extends Handle {
  readonly #codecs: Codecs<T, R, P>;

  /** @internal */
  constructor(
    link: Link,
    path: string,
    data: Schema<T> | undefined,
    { result, progress }: TaskSchemas<R, P>,
  ) {
    super(link, path);
    this.#codecs = {
      data: new Codec(this.path, data),
      result: new Codec(`a result of ${this.path}`, result),
      progress: new Codec(`the progress of ${this.path}`, progress),
    };
  }

  /** Adds a task. If the queue is full, this throws `NotDone` with the code `queue-full`. */
  async submit(data: T, options: SubmitOptions & CallOptions = {}): Promise<Submitted> {
    const body = this.#codecs.data.encode(data);
    const span = Span.sending(this.path);
    try {
      const query = queryOf({ ...options, headers: span.addTo(options.headers) });
      query.keep_result_ms = duration("keepResult", options.keepResult, 1);
      return await this.link.write(
        { method: "POST", route: `tasks/submit${this.path}`, query, body },
        options,
        (reply) => {
          const { id, is_new } = reply.as("SubmittedTask");
          span.set("messaging.message.id", String(id));
          return { id: String(id), isNew: is_new };
        },
      );
    } catch (error) {
      span.fail(error);
      throw error;
    } finally {
      span.end();
    }
  }

  /**
   * Runs `handler` for each task, until SIGTERM or the `signal`, and then waits for the running handlers. It
   * continues through failovers and outages.
   *
   * If the handler returns, the task is done, and the returned value is its result. If the handler throws,
   * the queue retries the task. Throw `Retry`, `Postpone` or `Dead` to choose how.
   *
   * At the end of the `grace` period, the running attempts are lost. Their tasks return to the queue without
   * using up an attempt, as soon as their handlers end or the client is closed.
   */
  async work(handler: Handler<T, R, P>, options: WorkOptions<T, R, P> = {}): Promise<void> {
    await new Worker(this.link, this.path, this.#codecs, handler, options).run();
  }

  /**
   * Submits a task at each scheduled time. Start it in every instance, as each time gets at most one task.
   */
  async schedule(
    name: string,
    times: Times,
    data: T,
    options: TaskOptions & CallOptions = {},
  ): Promise<RunningSchedule> {
    const query = { name, ...timesOf(times), ...queryOf(options) };
    return RunningSchedule.start(this.link, this.path, query, this.#codecs.data.encode(data), options.signal);
  }

  /** Deletes the record of a schedule that you no longer run, and returns whether there was one. */
  async forgetSchedule(name: string, options: CallOptions = {}): Promise<boolean> {
    const request = { method: "DELETE", route: `tasks/schedules${this.path}`, query: { name } } as const;
    return this.link.write({ ...request, accept: ["not-found"] }, options, isOk);
  }

  /** Returns `undefined` if the task has finished and nothing of it is kept, or if it never existed. */
  async status(id: string, options: CallOptions = {}): Promise<TaskStatus<R, P> | undefined> {
    const reply = await this.link.get(`tasks/status${this.path}`, refOf(id), options, "not-found");
    return reply.isOk ? records.statusOf(this.#codecs, reply.as("TaskStatus")) : undefined;
  }

  /**
   * Reports a task's status, then its changes, and ends with its outcome. It may skip short-lived progress.
   * Submit the task with `keepResult`, or this fails with the code `not-found` once the task has finished.
   */
  async follow(id: string, options: CallOptions = {}): Promise<Watch<TaskStatus<R, P>>> {
    return watchStates(
      await this.link.follow(`tasks/events${this.path}`, refOf(id), options),
      ({ data }) => records.statusOf(this.#codecs, data as Wire["TaskStatus"]),
      ({ outcome }) => outcome !== undefined,
    );
  }

  /** Waits for a task with `keepResult` to finish. Returns `undefined` if the `timeout` passes first. */
  async wait(id: string, options: WaitOptions = {}): Promise<Outcome | undefined> {
    const { outcome } = (await this.#await("outcome", id, options)).as("TaskOutcome");
    return outcome === "pending" ? undefined : outcome;
  }

  /**
   * Waits for a task with `keepResult` to finish, and returns what its handler returned.
   *
   * @throws NoResult if the task died or was canceled, its result was dropped, or the `timeout` passed.
   */
  async result(id: string, options: WaitOptions = {}): Promise<R> {
    const status = records.statusOf(
      this.#codecs,
      (await this.#await("status", id, options)).as("TaskStatus"),
    );
    if (status.result === undefined) throw new NoResult(this.path, status);
    return status.result;
  }

  /** Returns a task that is waiting, running or dead. */
  async get(task: TaskRef, options: CallOptions = {}): Promise<Task<T> | undefined> {
    const reply = await this.link.get(`tasks/task${this.path}`, refOf(task), options, "not-found");
    return reply.isOk ? records.taskOf(this.#codecs.data, reply.as("Task")) : undefined;
  }

  /** Returns the errors and steps of a task that is waiting, running or dead. */
  async history(id: string, options: CallOptions = {}): Promise<History | undefined> {
    const reply = await this.link.get(`tasks/history${this.path}`, refOf(id), options, "not-found");
    return reply.isOk ? records.historyOf(this.path, reply) : undefined;
  }

  /** Yields the tasks in one state. They are read in pages, so they aren't a snapshot. */
  async *list(state: TaskState, options: CallOptions = {}): AsyncGenerator<Task<T>, void> {
    let page: string | undefined;
    do {
      const { tasks, next } = (await this.link.get(`tasks/list${this.path}`, { state, page }, options)).as(
        "TaskPage",
      );
      for (const task of tasks) yield records.taskOf(this.#codecs.data, task);
      page = next ?? undefined;
    } while (page !== undefined);
  }

  async counts(options: CallOptions = {}): Promise<TaskCounts> {
    const reply = await this.link.get(`tasks/counts${this.path}`, {}, options);
    const { due, delayed, in_hand, dead, paused } = reply.as("TaskCounts");
    return { due, delayed, inHand: in_hand, dead, isPaused: paused };
  }

  /** Removes a task if it is waiting, and returns whether it did. */
  async cancel(task: TaskRef, options: CallOptions = {}): Promise<boolean> {
    return this.#manage("cancel", refOf(task), options);
  }

  /**
   * Removes a task even if it is running, and returns whether it did. Its handler loses the attempt. The next
   * task with the same group or key waits until that handler has stopped, unless you abort the task again.
   */
  async abort(task: TaskRef, options: CallOptions = {}): Promise<boolean> {
    return this.#manage("abort", refOf(task), options);
  }

  /** Removes all waiting tasks of a group, and returns their number. */
  async cancelGroup(group: string, options: CallOptions = {}): Promise<number> {
    const request = { method: "POST", route: `tasks/cancel-group${this.path}`, query: { group } } as const;
    return this.link.write(request, options, (reply) => reply.as("CanceledTasks").canceled);
  }

  /** Ends the delay or backoff of a waiting task, and returns whether there was such a task. */
  async runNow(task: TaskRef, options: CallOptions = {}): Promise<boolean> {
    return this.#manage("run-now", refOf(task), options);
  }

  /** Queues a dead task again with a new set of attempts, and returns whether it did. */
  async revive(id: string, options: CallOptions = {}): Promise<boolean> {
    return this.#manage("revive", refOf(id), options);
  }

  /** Deletes a dead task, and returns whether it did. */
  async discard(id: string, options: CallOptions = {}): Promise<boolean> {
    return this.#manage("discard", refOf(id), options);
  }

  /** Stops delivering tasks to all workers, until `resume` is called or the `duration` has passed. */
  async pause(options: CallOptions & { duration?: number | undefined } = {}): Promise<void> {
    await this.#manage("pause", { for_ms: duration("duration", options.duration) }, options);
  }

  async resume(options: CallOptions = {}): Promise<void> {
    await this.#manage("resume", {}, options);
  }

  /** Replaces the queue's settings. Unless it says otherwise, a setting that you leave out is reset. */
  async configure(settings: QueueSettings, options: CallOptions = {}): Promise<void> {
    const body = records.settingsToWire(settings);
    await this.link.write({ method: "PUT", route: `tasks/settings${this.path}`, body }, options, ignore);
  }

  async settings(options: CallOptions = {}): Promise<QueueSettings> {
    return records.settingsOf(
      (await this.link.get(`tasks/settings${this.path}`, {}, options)).as("TaskSettings"),
    );
  }

  within(transaction: Transaction): TaskQueueWithin<T> {
    return new TaskQueueWithin(transaction, this, this.#codecs.data);
  }

  #await(aspect: string, id: string, { timeout, signal }: WaitOptions): Promise<Reply> {
    const hasEnded = (reply: Reply): boolean => reply.as("TaskOutcome").outcome !== "pending";
    return this.link.poll(`tasks/${aspect}${this.path}`, refOf(id), endOfWait(timeout), [signal], hasEnded);
  }

  #manage(action: string, query: Query, options: CallOptions): Promise<boolean> {
    const request = {
      method: "POST",
      route: `tasks/${action}${this.path}`,
      query,
      accept: ["not-found"],
    } as const;
    return this.link.write(request, options, isOk);
  }
}

export class TaskQueueWithin<T> extends Within {
  readonly #codec: Codec<T>;

  /** @internal */
  constructor(transaction: Transaction, handle: Handle, codec: Codec<T>) {
    super(transaction, handle);
    this.#codec = codec;
  }

  submit(data: T, options: SubmitOptions = {}): Deferred<Submitted> {
    const fields = { path: this.path, value: this.#codec.encode(data), ...fieldsOf(options) };
    const times = {
      delay: timed("delay", options.delay, 0),
      keep_result: timed("keepResult", options.keepResult),
    };
    const span = Span.sending(this.path);
    const own = span.addTo(options.headers);
    span.end();
    const headers = own && (tag(own) as Record<string, string>);
    return this.transaction.add({ op: "tasks submit", ...fields, ...times, headers }, (row) => ({
      id: row?.id_text as string,
      isNew: row?.added === true,
    }));
  }

  cancel(task: TaskRef): Deferred<boolean> {
    return this.transaction.add({ op: "tasks cancel", path: this.path, ...refOf(task) }, isRemoved);
  }

  abort(task: TaskRef): Deferred<boolean> {
    return this.transaction.add({ op: "tasks abort", path: this.path, ...refOf(task) }, isRemoved);
  }

  discard(id: string): Deferred<boolean> {
    return this.transaction.add({ op: "tasks discard", path: this.path, id }, isRemoved);
  }
}

function isRemoved(row: Row): boolean {
  return row?.removed === true;
}
