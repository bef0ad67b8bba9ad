/// <reference lib="esnext.disposable" preserve="true" />

export { Client } from "./client.js";
export {
  AtomixError,
  Closed,
  Conflict,
  Denied,
  Dropped,
  type Effect,
  Lagged,
  Lost,
  NotAcquired,
  NotDone,
  ResultLost,
  Unavailable,
  Undecodable,
  Unknown,
  Unmet,
} from "./errors.js";
export type { CallOptions } from "./link.js";
export type { ClientOptions } from "./net/settings.js";
export type { Change, TtlOptions, Versioned, WriteOptions } from "./resources/cell.js";
export type * from "./resources/coordination.js";
export type * from "./resources/counter.js";
export type * from "./resources/ids.js";
export type * from "./resources/journal.js";
export type * from "./resources/map.js";
export type * from "./resources/queue.js";
export { RateLimiter } from "./resources/rate-limiter.js";
export type { CostOptions, Decision, JointDecision, Limit, Rate } from "./resources/rate-limiter.js";
export type * from "./resources/set.js";
export type * from "./resources/shards.js";
export type * from "./resources/topic.js";
export type { Deferred, Transaction } from "./resources/transaction.js";
export type * from "./resources/value.js";
export type { View } from "./resources/view.js";
export type { Watch } from "./resources/watch.js";
export type { Grant, Guard, WaitOptions } from "./sessions/guard.js";
export { unfenced } from "./sessions/scope.js";
export type { Attempt } from "./tasks/attempt.js";
export { Dead, Postpone, Retry } from "./tasks/failures.js";
export type {
  History,
  Outcome,
  QueueSettings,
  Task,
  TaskCounts,
  TaskState,
  TaskStatus,
} from "./tasks/records.js";
export type { RunningSchedule, Times } from "./tasks/schedule.js";
export type { Step } from "./tasks/steps.js";
export { NoResult } from "./tasks/task-queue.js";
export type {
  SubmitOptions,
  Submitted,
  TaskOptions,
  TaskQueue,
  TaskQueueWithin,
  TaskRef,
  TaskSchemas,
} from "./tasks/task-queue.js";
export type { Handler, WorkOptions } from "./tasks/worker.js";
export type { Schema } from "./values/codec.js";
