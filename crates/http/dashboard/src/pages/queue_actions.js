// What an operator does to a queue and its dead tasks. Each action asks first.

import { at, call } from "../data/api.js";
import { counted } from "../format.js";
import { confirm } from "../parts/dialog.js";
import { paragraph, visible } from "../parts/text.js";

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
    rows.push(["Last error", paragraph(task.errors.at(-1)?.text ?? "none", "", 300)]);
  }
  return rows;
}

/**
 * @param {string} path
 * @param {Task} task
 */
export function askToRevive(path, task) {
  confirm({
    title: `Revive task ${task.id}?`,
    subject: subject(path, task),
    consequence: "The task returns to its place with all its attempts, and a worker runs it again.",
    verb: "Revive",
    run: post("revive", path, { id: task.id }, `Task ${task.id} waits again.`),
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
    consequence: "The task and its errors are lost for good.",
    verb: "Discard",
    run: post("discard", path, { id: task.id }, `Task ${task.id} is discarded.`),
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
    consequence: "Each task returns to its place with all its attempts, unless another task has its key.",
    verb: "Revive all",
    run: post("revive", path, { all: "true" }, "The tasks wait again."),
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
    consequence: "All dead tasks are lost for good, also those that have died since this page counted them.",
    verb: "Discard all",
    run: post("discard", path, { all: "true" }, "The tasks are discarded."),
  });
}

/**
 * @param {string} path
 */
export function askToPause(path) {
  confirm({
    title: "Pause this queue?",
    subject: subject(path),
    consequence: "Workers finish what they have, and get no further task. Programs can still submit tasks.",
    verb: "Pause",
    run: post("pause", path, {}, "The queue is paused."),
  });
}

/**
 * @param {string} path
 */
export function askToResume(path) {
  confirm({
    title: "Resume this queue?",
    subject: subject(path),
    consequence: "Workers get the tasks that are due.",
    verb: "Resume",
    run: post("resume", path, {}, "The queue is resumed."),
  });
}
