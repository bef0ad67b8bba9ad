// The Tasks page, which lists the task queues and shows the tasks in the selected one.

import { at } from "../data/api.js";
import { findResource } from "../data/catalog.js";
import { usePoll, useRoute } from "../data/poll.js";
import { h } from "../dom.js";
import { count, counted } from "../format.js";
import { button, card, empty, filterField, loaded, notice, pageHead, pages, table } from "../parts/blocks.js";
import { NAME_A_FOLDER, scopeField, scopeNotice } from "../parts/scope.js";
import { paragraph, text, visible } from "../parts/text.js";
import { clockTime, moment } from "../parts/time.js";
import { fullPath, go, here, param, replace } from "../route.js";
import { askToDiscardAll, askToPause, askToResume, askToReviveAll } from "./queue_actions.js";
import { queueList, useQueueRows, useQueues } from "./queue_list.js";
import { TASK_FIELDS, taskItem } from "./task.js";
import { taskDetails } from "./task_details.js";
import { groupList } from "./task_groups.js";

/** @import { View } from "../dom.js" */
/** @import { Poll } from "../data/poll.js" */

const PAGE = 25;

/**
 * @param {URLSearchParams} params
 * @returns {View}
 */
export function tasks(params) {
  const poll = useQueues();
  const rows = useQueueRows(poll.data?.queues ?? []);
  const chosen = params.get("path");
  const selected = chosen ? fullPath(chosen) : rows[0]?.queue.path;
  // Put the default in the URL, so that a link, a reload or a change in the order shows the same queue.
  if (!chosen && selected) replace({ path: selected });
  const isPartial = poll.data?.queues.some(({ counts }) => !counts);
  const list = () => [
    isPartial && notice("plain", "Some queues weren't checked. If there are hundreds, enter a folder."),
    queueList(rows, selected),
  ];
  return [
    pageHead("Tasks", poll.data ? counted(poll.data.total, "queue") : "\u00a0", scopeField()),
    scopeNotice(),
    h(
      "div.split.narrow",
      {},
      h(
        "section.card.browser",
        {},
        h("header", {}, filterField("Filter by path or label")),
        loaded(poll, list, NAME_A_FOLDER),
      ),
      h(
        "div.stack",
        { key: selected ?? "" },
        selected ? queueIfAny(selected) : h("section.card", {}, empty("Select a queue to see its tasks.")),
      ),
    ),
  ];
}

/** @param {string} path */
function queueIfAny(path) {
  // The API treats a missing queue as an empty one, which would hide a mistake in a link.
  const poll = usePoll(`queue ${path}`, 2000, (signal) => findResource(path, signal));
  if (poll.data?.kind === "queue" && !poll.error?.isFinal)
    return param("task") ? h("div.stack", {}, taskDetails(path, param("task"))) : queue(path);
  const absent = () =>
    empty("No such queue. It may have been deleted, or removed because it was empty and unused.");
  return card(paragraph(visible(path), "mono"), null, loaded(poll, absent));
}

/** @param {string} path */
function queue(path) {
  /** @type {Poll<TaskCounts>} */
  const poll = useRoute(at("tasks/counts", path), 1000);
  const body = loaded(poll, ({ due, delayed, unreadable, in_hand, dead, paused, resumes_in_ms }) => {
    if (!param("state")) replace({ state: dead > 0 ? "dead" : "waiting" });
    const present = param("state");
    /** @type {(state: string, label: string, number?: number) => View} */
    const tab = (state, label, number) =>
      h(
        "a",
        { href: here({ path, state, after: null }), "aria-current": state === present && "true" },
        label,
        number !== undefined && h("strong", {}, count(number)),
      );
    const tabs = [
      tab("waiting", "Waiting", due + delayed + unreadable),
      tab("in-hand", "In progress", in_hand),
      tab("dead", "Dead", dead),
      tab("groups", "Groups"),
    ];
    const end = resumes_in_ms !== null && [
      " It resumes on ",
      moment("resumes", poll.readAt + resumes_in_ms),
      ".",
    ];
    return [
      paused && notice("warn", "This queue is paused, so workers aren't receiving tasks.", end),
      h("nav.tabs", { "aria-label": "States" }, tabs),
      present === "dead" &&
        dead > 1 &&
        h(
          "div.tools.for-all",
          {},
          button("Revive all", () => askToReviveAll(path, dead)),
          button("Discard all", () => askToDiscardAll(path, dead)),
        ),
      present === "groups" ? groupList(path) : taskList(path, present),
    ];
  });
  const isPaused = poll.data?.paused ?? false;
  const toggle =
    poll.data && button(isPaused ? "Resume" : "Pause", () => (isPaused ? askToResume : askToPause)(path));
  return [card(paragraph(visible(path), "mono"), [taskFinder(), toggle], body), schedules(path)];
}

/** Returns a field that opens a task's page. That is the only way to find a task that has left the queue. */
function taskFinder() {
  /** @param {SubmitEvent & { target: HTMLFormElement }} event */
  const onsubmit = (event) => {
    event.preventDefault();
    go({ task: String(new FormData(event.target).get("id")).trim() });
  };
  const label = "Find a task by ID";
  const field = {
    name: "id",
    placeholder: label,
    "aria-label": label,
    inputmode: "numeric",
    autocomplete: "off",
  };
  return h("form.finder", { onsubmit }, h("input", field));
}

/** @param {string} path */
function schedules(path) {
  /** @type {Poll<{ schedules: TaskSchedule[] }>} */
  const poll = useRoute(at("tasks/schedules", path), 5000);
  const rows = (poll.data?.schedules ?? []).map(({ name, times, last_tick_ms, next_tick_ms }) => ({
    key: name,
    cells: [
      text(name, "mono"),
      text(times, "mono"),
      last_tick_ms === null ? "Never" : clockTime(last_tick_ms),
      next_tick_ms ? clockTime(next_tick_ms) : "Unknown",
    ],
  }));
  const caveat = h("span.muted.small", {}, "A schedule only submits tasks while a client is running it");
  return (
    rows.length > 0 &&
    card(
      "Schedules",
      caveat,
      loaded(poll, () => table("schedules", ["Name", "Schedule", "Last run", "Next run"], rows)),
    )
  );
}

/**
 * @param {string} path
 * @param {string} state
 */
function taskList(path, state) {
  const { page, buttons } = pages();
  /** @type {Poll<{ tasks: Task[], next: string | null }>} */
  const poll = useRoute(at("tasks/list", path), 2000, {
    query: { state, page, limit: PAGE },
    raw: TASK_FIELDS,
  });
  return loaded(poll, ({ tasks, next }) => [
    tasks.length > 0
      ? h(
          "ul.tasks",
          {},
          tasks.map((task) => taskItem(path, task, poll.readAt)),
        )
      : empty("There are no tasks in this state."),
    buttons(tasks, next),
  ]);
}
