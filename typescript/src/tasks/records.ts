// What a task queue reports, in the package's own terms.

import type { Reply } from "../net/request.js";
import { duration } from "../time.js";
import { Codec, type Schema } from "../values/codec.js";
import type { Wire } from "../wire.js";
import type { Codecs } from "./attempt.js";

export type TaskState = "waiting" | "in-hand" | "dead";
/** `"removed"` means that the task was canceled or aborted. */
export type Outcome = "done" | "dead" | "removed";

export interface Task<T> {
  id: string;
  data: T;
  state: TaskState;
  attempts: number;
  priority: number;
  key: string | undefined;
  group: string | undefined;
  headers: Record<string, string>;
  /** The error of the latest failed attempt. */
  error: string | undefined;
}

export function taskOf<T>(codec: Codec<T>, task: Wire["Task"]): Task<T> {
  const { id, data, state, attempts, priority, key, group, headers, error } = task;
  const texts = { key: key ?? undefined, group: group ?? undefined, error: error ?? undefined };
  return { id: String(id), data: codec.decode(data), state, attempts, priority, headers, ...texts };
}

export interface TaskStatus<R = unknown, P = unknown> {
  id: string;
  /** `undefined` once the task has left the queue. */
  state: TaskState | undefined;
  /** `undefined` until the task has finished. */
  outcome: Outcome | undefined;
  attempts: number;
  /** The error of the latest failed attempt. */
  error: string | undefined;
  progress: P | undefined;
  /** What the handler returned, if the task is done and its result is kept. */
  result: R | undefined;
  /** Why a task that is done has no `result`. */
  noResult: "not-kept" | "too-large" | "unencodable" | "no-room" | undefined;
  /** How far the undo handler has come, if the task needs it. It lasts as long as the task or its result. */
  undo: { isDone: boolean; attempts: number; error: string | undefined } | undefined;
}

export function statusOf<T, R, P>(codecs: Codecs<T, R, P>, status: Wire["TaskStatus"]): TaskStatus<R, P> {
  const { outcome, progress, result, undo } = status;
  return {
    id: String(status.id),
    state: (status.state ?? undefined) as TaskState | undefined,
    outcome: outcome === "pending" ? undefined : outcome,
    attempts: status.attempts,
    error: status.error ?? undefined,
    progress: progress === undefined ? undefined : codecs.progress.decode(progress),
    result: result === undefined ? undefined : codecs.result.decode(result),
    noResult: status.no_result,
    undo: undo ? { isDone: undo.done, attempts: undo.attempts, error: undo.error ?? undefined } : undefined,
  };
}

/** What a task has done so far. */
export interface History {
  outcome: Outcome | undefined;
  errors: { attempt: number; text: string }[];
  /** In the order in which they began. A step that isn't finished may or may not have done its work. */
  steps: { name: string; key: string; isSleep: boolean; isFinished: boolean }[];
  /** The steps of the undo handler. They are listed separately, so that a retry doesn't undo them too. */
  undoSteps: History["steps"];
  /** Returns the output of a step, or `undefined` if it hasn't finished. */
  output<O = unknown>(name: string, schema?: Schema<O>): O | undefined;
}

export function historyOf(path: string, reply: Reply): History {
  const { outcome, errors, steps, undo_steps: undoSteps } = reply.as("TaskHistory");
  const listed = (list: typeof steps): History["steps"] =>
    list.map(({ name, key, sleep, finished }) => ({ name, key, isSleep: sleep, isFinished: finished }));
  return {
    outcome: outcome === "pending" ? undefined : outcome,
    errors: errors.map(({ attempt, text }) => ({ attempt, text })),
    steps: listed(steps),
    undoSteps: listed(undoSteps),
    output: (name, schema) => {
      const step = [...steps, ...undoSteps].find((it) => it.name === name && it.finished);
      return step && new Codec(`the step ${JSON.stringify(name)} of ${path}`, schema).decode(step.output);
    },
  };
}

export interface TaskCounts {
  due: number;
  delayed: number;
  inHand: number;
  dead: number;
  isPaused: boolean;
}

/** A queue's settings, which all of its producers and workers share. Durations are in milliseconds. */
export interface QueueSettings {
  /** How often a task may run. By default, there is no limit. */
  attempts?: number | undefined;
  /** How long an attempt may run before another worker can take its task, unless it calls `extend`. */
  patience?: number | undefined;
  /** How long an attempt may run before it fails. */
  timeLimit?: number | undefined;
  /** The delays before the first retry and, at most, before later ones. */
  backoff?: { first: number; longest: number } | undefined;
  /** The most tasks in the queue. */
  capacity?: number | undefined;
  /** How many tasks may start in each period. */
  rateLimit?: { tasks: number; period: number } | undefined;
  /** How long to keep the result of every task. This remains unchanged if you leave it out. */
  keepResults?: number | undefined;
  /** How many tasks of one group may run at once. This remains unchanged if you leave it out. */
  groupConcurrency?: number | undefined;
}

export function settingsToWire(settings: QueueSettings): Wire["TaskSettings"] {
  const { backoff, rateLimit } = settings;
  if (
    ![settings.attempts, settings.capacity, settings.groupConcurrency].every((it) =>
      Number.isInteger(it ?? 0),
    )
  ) {
    throw new RangeError("`attempts`, `capacity` and `groupConcurrency` must be integers");
  }
  return {
    attempts: settings.attempts,
    patience_ms: duration("patience", settings.patience, 1),
    time_limit_ms: duration("timeLimit", settings.timeLimit, 1),
    backoff_first_ms: duration("backoff.first", backoff?.first),
    backoff_longest_ms: duration("backoff.longest", backoff?.longest),
    capacity: settings.capacity,
    rate_limit: rateLimit && { tasks: rateLimit.tasks, period_ms: duration("period", rateLimit.period, 1) },
    keep_results_ms: duration("keepResults", settings.keepResults),
    group_concurrency: settings.groupConcurrency,
  };
}

export function settingsOf(it: Wire["TaskSettings"]): QueueSettings {
  return {
    attempts: it.attempts ?? undefined,
    patience: it.patience_ms ?? undefined,
    timeLimit: it.time_limit_ms ?? undefined,
    backoff: { first: it.backoff_first_ms ?? 0, longest: it.backoff_longest_ms ?? 0 },
    capacity: it.capacity ?? undefined,
    rateLimit: it.rate_limit ? { tasks: it.rate_limit.tasks, period: it.rate_limit.period_ms } : undefined,
    keepResults: it.keep_results_ms ?? undefined,
    groupConcurrency: it.group_concurrency ?? undefined,
  };
}
