// Shows one task in a list, with its options, timestamps, payload and errors.

import { h } from "../dom.js";
import { counted } from "../format.js";
import { badge, button, facts } from "../parts/blocks.js";
import { jsonCell, text } from "../parts/text.js";
import { moment } from "../parts/time.js";
import { errorText } from "../parts/trace.js";
import { here } from "../route.js";
import { askToAbort, askToCancel, askToDiscard, askToRevive, askToRunNow } from "./queue_actions.js";

/** @import { View } from "../dom.js" */

/** The fields of a task to leave as JSON. `id` comes first, so a header named `data` isn't taken for one. */
export const TASK_FIELDS = ["id", "data"];

/**
 * @param {Task} task
 * @param {number} readAt
 */
function taskFacts({ id, key, group, priority, attempts, age_ms, delay_ms, running_ms }, readAt) {
  /** @type {([string, View] | false)[]} */
  const rows = [
    age_ms !== null && ["Submitted", moment(`${id} submitted`, readAt - age_ms)],
    delay_ms > 0 && ["Due", moment(`${id} due`, readAt + delay_ms)],
    running_ms !== null && ["Started", moment(`${id} started`, readAt - running_ms)],
    ["Attempts", attempts],
    ["Priority", priority],
    group !== null && ["Group", text(group, "mono")],
    key !== null && ["Deduplication key", text(key, "mono")],
  ];
  return facts(rows.filter((row) => row !== false));
}

/**
 * @param {string} path
 * @param {Task} listed
 * @param {number} readAt when the task was read, in Unix milliseconds
 * @param {TaskStatus | null} [status] if it is known, hides the actions that the queue would reject
 */
export function taskItem(path, listed, readAt, status) {
  const task = { ...listed, id: listed.id_text };
  const { id, state } = task;
  const canRevive = status?.outcome !== "removed" && !status?.undo?.attempts;
  const canDiscard = status?.undo?.done !== false;
  const [last, ...earlier] = task.errors.toReversed().map(({ attempt, age_ms, text }, index) => {
    const time = moment(`${id} error ${index}`, readAt - age_ms);
    return h("div.error", {}, h("p.small", {}, `Attempt ${attempt} · `, time), errorText(text));
  });
  const headers = Object.entries(task.headers).map(([name, value]) => text(`${name}: ${value}`, "mono"));
  return h(
    "li",
    { key: id },
    h(
      "div.beside",
      {},
      h("strong", {}, h("a", { href: here({ task: id }) }, `Task ${id}`)),
      task.unreadable && badge("a worker couldn't decode it", "warn"),
      task.aborted && badge("canceled, waiting for its worker to stop", "warn"),
      state === "waiting" &&
        task.delay_ms > 0 &&
        button("Run now", () => askToRunNow(path, task), { name: `Run task ${id} now` }),
      state === "in-hand" && button("Cancel", () => askToAbort(path, task), { name: `Cancel task ${id}` }),
      state === "waiting" && button("Cancel", () => askToCancel(path, task), { name: `Cancel task ${id}` }),
      state === "dead" && [
        canRevive && button("Revive", () => askToRevive(path, task), { name: `Revive task ${id}` }),
        canDiscard && button("Discard", () => askToDiscard(path, task), { name: `Discard task ${id}` }),
      ],
    ),
    jsonCell(task.data),
    taskFacts(task, readAt),
    headers.length > 0 && facts([["Headers", headers]]),
    last,
    earlier.length > 0 &&
      h("details", {}, h("summary.muted.small", {}, counted(earlier.length, "earlier error")), earlier),
  );
}
