// The actions that an operator can take on a queue and its tasks. Each one asks for confirmation first.

import { at, call, Problem, send } from "../data/api.js";
import { checkExists } from "../data/catalog.js";
import { h } from "../dom.js";
import { counted, duration, parseDuration } from "../format.js";
import { confirm } from "../parts/dialog.js";
import { paragraph, visible } from "../parts/text.js";
import { errorSummary } from "../parts/trace.js";

/**
 * @param {string} action
 * @param {string} path
 * @param {import("../data/api.js").Query} query
 * @param {string} report
 * @returns {import("../parts/dialog.js").Question["run"]}
 */
const post = (action, path, query, report) => async (writer) => {
  await writer.send(at(`tasks/${action}`, path), { method: "POST", query });
  return report;
};

/**
 * Revives or discards all dead tasks, and returns how many it affected.
 * @param {string} action
 * @param {string} path
 */
async function postForAll(action, path) {
  const response = await send(at(`tasks/${action}`, path), { method: "POST", query: { all: "true" } });
  return Number(response.headers.get("atomix-count"));
}

/**
 * Revives all dead tasks, and reports how many were revived and why any others weren't.
 * @param {string} path
 */
async function reviveAll(path) {
  /** @type {() => Promise<number>} */
  const dead = async () => (await call(at("tasks/counts", path))).dead;
  const before = await dead();
  const revived = await postForAll("revive", path);
  // Neither count is enough alone: a revived task can die again, and another user can revive tasks too.
  const skipped = Math.min(before - revived, await dead().catch(() => Infinity));
  const result = `Revived ${counted(revived, "task")}.`;
  if (skipped <= 0) return result;
  const report =
    `${result} ${counted(skipped, "task is", "tasks are")} still dead, because a waiting or running task ` +
    "has the same deduplication key, or an undo handler has started.";
  if (revived === 0) throw Problem.notDone(report);
  return report;
}

/**
 * @param {string} path
 * @param {Task} [task]
 * @returns {[string, import("../dom.js").View][]}
 */
function subject(path, task) {
  /** @type {ReturnType<typeof subject>} */
  const rows = [["Queue", paragraph(visible(path), "mono")]];
  if (task) {
    rows.push(["Task", paragraph(task.data, "mono", 300)]);
    const error = task.errors.at(-1);
    if (error) rows.push(["Last error", paragraph(errorSummary(error.text), "mono", 300)]);
  }
  return rows;
}

/**
 * @param {string} path
 * @param {Task} task
 */
export function askToCancel(path, task) {
  confirm({
    title: `Cancel task ${task.id}?`,
    subject: subject(path, task),
    consequence: "This permanently removes the task from the queue, unless a worker has already started it.",
    verb: "Cancel task",
    dismissal: "Keep task",
    run: post("cancel", path, { id: task.id }, `Task ${task.id} canceled.`),
  });
}

/**
 * @param {string} path
 * @param {Task} task
 */
export function askToAbort(path, task) {
  confirm({
    title: `Cancel running task ${task.id}?`,
    subject: subject(path, task),
    consequence: task.aborted
      ? "The task was already canceled, but its worker hasn't stopped yet. Canceling it again lets the " +
        "next task with the same group or key start, even though the worker may still be running."
      : "The worker is told to stop, and its fenced writes are rejected. The task isn't retried, and " +
        "whatever the worker has already done isn't undone.",
    verb: "Cancel task",
    dismissal: "Keep task",
    run: post("abort", path, { id: task.id }, `Task ${task.id} canceled.`),
  });
}

/**
 * @param {string} path
 * @param {Task} task
 */
export function askToRunNow(path, task) {
  confirm({
    title: `Run task ${task.id} now?`,
    subject: subject(path, task),
    consequence:
      "This ends the task's delay. It still waits for a free worker, for earlier tasks in its group, and " +
      "while the queue is paused.",
    verb: "Run now",
    tone: "primary",
    run: post("run-now", path, { id: task.id }, `Task ${task.id} is due now.`),
  });
}

/**
 * @param {string} path
 * @param {Task} task
 */
export function askToRevive(path, task) {
  confirm({
    title: `Revive task ${task.id}?`,
    subject: subject(path, task),
    consequence: "The task goes back into the queue with its attempts reset, and a worker will run it again.",
    verb: "Revive",
    tone: "primary",
    run: post("revive", path, { id: task.id }, `Task ${task.id} revived.`),
  });
}

/**
 * @param {string} path
 * @param {Task} task
 */
export function askToDiscard(path, task) {
  confirm({
    title: `Discard task ${task.id}?`,
    subject: subject(path, task),
    consequence: "This permanently deletes the task and its errors.",
    verb: "Discard",
    run: post("discard", path, { id: task.id }, `Task ${task.id} discarded.`),
  });
}

/**
 * @param {string} path
 * @param {number} dead
 */
export function askToReviveAll(path, dead) {
  confirm({
    title: `Revive ${counted(dead, "dead task")}?`,
    subject: subject(path),
    consequence:
      "The tasks go back into the queue with their attempts reset. A task stays dead if another task has the same deduplication key, or if its undo handler has started.",
    verb: "Revive all",
    tone: "primary",
    run: () => reviveAll(path),
  });
}

/**
 * @param {string} path
 * @param {number} dead
 */
export function askToDiscardAll(path, dead) {
  confirm({
    title: `Discard ${counted(dead, "dead task")}?`,
    subject: subject(path),
    consequence:
      "This permanently deletes all dead tasks, including any that failed after you opened this dialog. Tasks that still need undoing are kept.",
    verb: "Discard all",
    run: async () => `Discarded ${counted(await postForAll("discard", path), "task")}.`,
  });
}

/**
 * @param {string} path
 * @param {string} id
 */
export function askToSkipUndo(path, id) {
  confirm({
    title: `Skip undoing task ${id}?`,
    subject: subject(path),
    consequence: "The undo handler won't run again for this task, so you must undo its steps yourself.",
    verb: "Skip undo",
    run: post("skip-undo", path, { id }, `Task ${id} won't be undone.`),
  });
}

/**
 * @param {string} path
 * @param {TaskGroup} group
 */
export function askToCancelGroup(path, { name, waiting }) {
  confirm({
    title: `Cancel ${counted(waiting, "waiting task")}?`,
    subject: [...subject(path), ["Group", paragraph(visible(name), "mono")]],
    consequence:
      "This permanently removes all of the group's waiting tasks, including any that were submitted after " +
      "you opened this dialog. Tasks in progress keep running.",
    verb: "Cancel tasks",
    dismissal: "Keep tasks",
    run: async () => {
      const { canceled } = await call(at("tasks/cancel-group", path), {
        method: "POST",
        query: { group: name },
      });
      return `Canceled ${counted(canceled, "task")}.`;
    },
  });
}

/**
 * Reports how long a queue is paused now. A pause with a duration never shortens a longer one.
 * @param {string} path
 * @param {number} wantedMs
 */
async function timedPauseReport(path, wantedMs) {
  /** @type {TaskCounts | null} */
  const counts = await call(at("tasks/counts", path)).catch(() => null);
  if (!counts) return `Queue paused for at least ${duration(wantedMs)}.`;
  const leftMs = counts.paused ? counts.resumes_in_ms : 0;
  if (leftMs === null) return "Already paused until someone resumes it.";
  if (leftMs > wantedMs) return `Already paused for another ${duration(leftMs)}.`;
  return `Queue paused for ${duration(wantedMs)}.`;
}

/**
 * @param {string} path
 */
export function askToPause(path) {
  let length = "";
  /** @param {{ target: HTMLInputElement }} event */
  const oninput = ({ target }) => {
    length = target.value.trim();
  };
  const field = h("input", {
    "aria-label": "Duration",
    placeholder: "Until you resume it",
    autofocus: true,
    oninput,
  });
  confirm({
    title: "Pause this queue?",
    subject: subject(path),
    form: () =>
      h(
        "label.beside",
        {},
        h("strong", {}, "Duration"),
        field,
        h("span.muted.small", {}, "such as 90s or 1h 30m"),
      ),
    consequence:
      "Workers finish their current tasks but don't receive new ones. Producers can still submit tasks.",
    verb: "Pause",
    run: async (writer) => {
      const for_ms = parseDuration(length);
      if (length && !for_ms)
        throw Problem.notDone("enter a duration with a unit, such as 90s, 15m or 2h, or leave it empty");
      await checkExists(path);
      await writer.send(at("tasks/pause", path), { method: "POST", query: { for_ms } });
      return for_ms ? await timedPauseReport(path, for_ms) : "Queue paused.";
    },
  });
}

/**
 * @param {string} path
 */
export function askToResume(path) {
  confirm({
    title: "Resume this queue?",
    subject: subject(path),
    consequence: "Workers will start receiving tasks again.",
    verb: "Resume",
    tone: "primary",
    run: post("resume", path, {}, "Queue resumed."),
  });
}
