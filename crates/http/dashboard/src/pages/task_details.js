// The page of one task, which shows its outcome, its progress and its steps.

import { at, call, Problem } from "../data/api.js";
import { usePoll } from "../data/poll.js";
import { h } from "../dom.js";
import { counted } from "../format.js";
import { badge, button, card, empty, firstRows, loaded, table } from "../parts/blocks.js";
import { jsonBlock, jsonCell, paragraph, text, visible } from "../parts/text.js";
import { errorText } from "../parts/trace.js";
import { here } from "../route.js";
import { askToSkipUndo } from "./queue_actions.js";
import { TASK_FIELDS, taskItem } from "./task.js";

/** @import { View } from "../dom.js" */
/** @typedef {{ task: Task | null, status: TaskStatus | null, steps: TaskStep[] }} Details */

/** The label and tone of each outcome, and of each state of a task that has no outcome yet. */
const STATES = new Map([
  ["waiting", ["waiting", "plain"]],
  ["in-hand", ["in progress", "accent"]],
  ["dead", ["dead", "bad"]],
  ["done", ["done", "good"]],
  ["removed", ["canceled or discarded", "warn"]],
]);
/** Why a completed task has no result. */
const NO_RESULT = new Map([
  ["too-large", "The result was dropped, because it was too large."],
  ["unencodable", "The result was dropped, because the worker couldn't encode it."],
  ["no-room", "The result was dropped, because the cluster's quota was full."],
]);

/**
 * @param {string} path
 * @param {string} id
 * @param {AbortSignal} signal
 * @returns {Promise<Details>}
 */
async function load(path, id, signal) {
  /** @type {(route: string, raw: string[]) => Promise<any>} */
  const read = (route, raw) =>
    call(at(`tasks/${route}`, path), { query: { id }, raw, signal }).catch((error) => {
      // A finished task leaves the queue, and a cluster in the middle of an upgrade has only the task itself.
      if (error instanceof Problem && [404, 501].includes(error.status)) return null;
      throw error;
    });
  const [task, status, history] = await Promise.all([
    read("task", TASK_FIELDS),
    read("status", ["progress", "result"]),
    read("history", ["output"]),
  ]);
  return { task, status, steps: history ? [...history.steps, ...history.undo_steps] : [] };
}

/**
 * @param {string} path
 * @param {string} id
 * @returns {View}
 */
export function taskDetails(path, id) {
  const poll = usePoll(`task ${id} ${path}`, 1000, (signal) => load(path, id, signal));
  const { task, status, steps = [] } = poll.error?.isFinal ? {} : (poll.data ?? {});
  const state = status?.outcome === "pending" ? status.state : (status?.outcome ?? task?.state);
  const [label, tone] = STATES.get(state ?? "") ?? [];
  const summary = () =>
    task
      ? h("ul.tasks", {}, taskItem(path, task, poll.readAt, status))
      : empty(
          status
            ? `Task ${visible(id)} left the queue after ${counted(status.attempts, "attempt")}.`
            : `The queue has no task ${visible(id)}. The task may have finished, and its outcome isn't kept.`,
        );
  const tools = [label && badge(label, tone), h("a", { href: here({ task: null }) }, "All tasks")];
  return [
    card(paragraph(visible(path), "mono"), tools, loaded(poll, summary)),
    h(
      "div.stack",
      { class: poll.isStale && "stale" },
      status?.outcome === "done" && result(status),
      status?.undo && undoing(path, id, status.undo, status.state === "dead"),
      status?.progress && card("Progress", null, h("div.padded", {}, jsonBlock(status.progress))),
      steps.length > 0 && card("Steps", null, stepTable(steps)),
    ),
  ];
}

/** @param {TaskStatus} status */
function result({ result, no_result = "" }) {
  const missing = NO_RESULT.get(no_result) ?? "The result wasn't kept, or it has expired.";
  return card("Result", null, result ? h("div.padded", {}, jsonBlock(result)) : empty(missing));
}

/**
 * @param {string} path
 * @param {string} id
 * @param {NonNullable<TaskStatus["undo"]>} undo
 * @param {boolean} isInQueue
 */
function undoing(path, id, { done, attempts, error }, isInQueue) {
  const tools = done
    ? badge("finished or skipped")
    : [badge("unfinished", "warn"), isInQueue && button("Skip undo", () => askToSkipUndo(path, id))];
  const history = `The queue's undo handler has made ${counted(attempts, "attempt")}.`;
  return card(
    "Undo",
    tools,
    h("div.padded", {}, h("p", {}, history), !done && error && h("div.error", {}, errorText(error))),
  );
}

/** @param {TaskStep[]} steps */
function stepTable(steps) {
  /** @param {TaskStep} step */
  const row = ({ name, key, sleep, finished, output }) => ({
    key: name,
    cells: [
      // An operator needs the key to ask the called service whether an unfinished step took effect.
      [text(name, "mono"), !sleep && text(`Idempotency key ${key}`, "muted small")],
      finished
        ? badge(sleep ? "slept" : "finished", "good")
        : badge(sleep ? "sleeping" : "unfinished", "warn"),
      !sleep && output && jsonCell(output),
    ],
  });
  return firstRows(steps, (shown) => table("steps", ["Step", "State", "Output"], shown.map(row)));
}
