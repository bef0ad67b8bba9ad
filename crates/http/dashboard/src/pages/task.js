// Shows one task in a list, with its options, timestamps, payload and errors.

import { h } from "../dom.js";
import { counted, dateAndTime, duration } from "../format.js";
import { useState } from "../live.js";
import { badge, button, facts } from "../parts/blocks.js";
import { jsonCell, text } from "../parts/text.js";
import { errorText } from "../parts/trace.js";
import { askToAbort, askToCancel, askToDiscard, askToRevive, askToRunNow } from "./queue_actions.js";

/** @import { View } from "../dom.js" */

/** Response times vary, so a displayed time is only updated if a new estimate differs by more than this. */
const JITTER_MS = 2500;

/**
 * Shows an absolute time along with the time relative to now. The API only reports relative times, so the
 * absolute time is an estimate.
 * @param {string} key
 * @param {number} estimate in Unix milliseconds
 * @returns {View}
 */
export function moment(key, estimate) {
  const shown = useState(`moment ${key}`, { time: estimate });
  if (Math.abs(shown.time - estimate) > JITTER_MS) shown.time = estimate;
  return clockTime(shown.time);
}

/**
 * @param {number} time in Unix milliseconds
 * @returns {View}
 */
export function clockTime(time) {
  const date = new Date(time);
  if (Number.isNaN(date.getTime())) return "In the distant future";
  const ahead = time - Date.now();
  const distance = ahead > 0 ? `in ${duration(ahead)}` : `${duration(-ahead)} ago`;
  return [
    h("time", { datetime: date.toISOString(), title: date.toString() }, dateAndTime(date)),
    h("span.muted.distance", {}, ` (${distance})`),
  ];
}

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
 * @param {Task} task
 * @param {number} readAt when the task was read, in Unix milliseconds
 */
export function taskItem(path, task, readAt) {
  const { id, state } = task;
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
      h("strong", {}, `Task ${id}`),
      task.unreadable && badge("a worker couldn't decode it", "warn"),
      task.aborted && badge("canceled, waiting for its worker to stop", "warn"),
      state === "waiting" &&
        task.delay_ms > 0 &&
        button("Run now", () => askToRunNow(path, task), { name: `Run task ${id} now` }),
      state === "in-hand" && button("Cancel", () => askToAbort(path, task), { name: `Cancel task ${id}` }),
      state === "waiting" && button("Cancel", () => askToCancel(path, task), { name: `Cancel task ${id}` }),
      state === "dead" && [
        button("Revive", () => askToRevive(path, task), { name: `Revive task ${id}` }),
        button("Discard", () => askToDiscard(path, task), { name: `Discard task ${id}` }),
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
