// The actions that an operator can take on a queue and its tasks. Each one asks for confirmation first.

import { at, call } from "../data/api.js";
import { counted } from "../format.js";
import { confirm } from "../parts/dialog.js";
import { paragraph, visible } from "../parts/text.js";
import { errorSummary } from "../parts/trace.js";

/**
 * @param {string} action
 * @param {string} path
 * @param {import("../data/api.js").Query} query
 * @param {string} report
 */
const post = (action, path, query, report) => async () => {
  await call(at(`tasks/${action}`, path), { method: "POST", query });
  return report;
};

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
      "The tasks go back into the queue with their attempts reset. A task stays dead if another task has the same deduplication key.",
    verb: "Revive all",
    tone: "primary",
    run: post("revive", path, { all: "true" }, "Dead tasks revived."),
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
      "This permanently deletes all dead tasks, including any that failed after you opened this dialog.",
    verb: "Discard all",
    run: post("discard", path, { all: "true" }, "Dead tasks discarded."),
  });
}

/**
 * @param {string} path
 */
export function askToPause(path) {
  confirm({
    title: "Pause this queue?",
    subject: subject(path),
    consequence:
      "Workers finish their current tasks but don't receive new ones. Producers can still submit tasks.",
    verb: "Pause",
    run: post("pause", path, {}, "Queue paused."),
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
