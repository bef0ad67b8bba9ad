// The page of task queues, with the errors of their tasks.

import { at } from "../data/api.js";
import { useCatalog } from "../data/catalog.js";
import { useRoute } from "../data/poll.js";
import { h } from "../dom.js";
import { count, counted, duration } from "../format.js";
import { useState } from "../live.js";
import {
  button,
  card,
  empty,
  filterField,
  firstRows,
  loaded,
  NAME_A_FOLDER,
  notice,
  pageHead,
  scopeField,
  table,
  usePages,
} from "../parts/blocks.js";
import { jsonCell, paragraph, text, visible } from "../parts/text.js";
import { href } from "../route.js";
import {
  askToDiscard,
  askToDiscardAll,
  askToPause,
  askToResume,
  askToRevive,
  askToReviveAll,
} from "./queue_actions.js";

/** @import { View } from "../dom.js" */
/** @import { Poll } from "../data/poll.js" */

const PAGE = 25;

/**
 * @param {URLSearchParams} params
 * @returns {View}
 */
export function tasks(params) {
  const poll = useCatalog();
  const state = useState("queues", { filter: "", first: /** @type {string | undefined} */ (undefined) });
  // The default stays, so that a new queue does not replace the one in sight.
  state.first ??= poll.data?.queues[0]?.path;
  const selected = params.get("path") ?? state.first;
  /** @param {Resource} resource */
  const link = ({ path, entries }) =>
    h(
      "a",
      { key: path, href: href("tasks", { path }), "aria-current": path === selected && "true" },
      text(path),
      h("span.muted", {}, count(entries)),
    );
  /** @param {import("../data/catalog.js").Catalog} catalog */
  const list = ({ queues, isComplete }) => {
    const found = queues.filter(({ path }) => path.toLowerCase().includes(state.filter.trim().toLowerCase()));
    if (found.length === 0) return empty(isComplete ? "No queue is found." : "Loading…");
    return firstRows("queues", found, (shown) =>
      h("nav.queues", { "aria-label": "Queues" }, shown.map(link)),
    );
  };
  return [
    pageHead("Tasks", poll.data ? counted(poll.data.queues.length, "queue") : "\u00a0", scopeField()),
    h(
      "div.split.narrow",
      {},
      h(
        "section.card",
        {},
        h("header", {}, filterField("Filter queues", state)),
        loaded(poll, list, NAME_A_FOLDER),
      ),
      h(
        "div.stack",
        { key: selected ?? "" },
        selected
          ? queue(selected, params.get("state"))
          : h("section.card", {}, empty("The tasks of a queue appear here.")),
      ),
    ),
  ];
}

/**
 * @param {string} path
 * @param {string | null} chosen
 */
function queue(path, chosen) {
  /** @type {Poll<TaskCounts>} */
  const poll = useRoute(at("tasks/counts", path), 1000);
  const opened = useState(`state of ${path}`, { state: /** @type {string | undefined} */ (undefined) });
  const body = loaded(poll, ({ due, delayed, unreadable, in_hand, dead, paused }) => {
    opened.state ??= dead > 0 ? "dead" : "waiting";
    const present = chosen ?? opened.state;
    /** @type {(state: string, label: string, number: number) => View} */
    const tab = (state, label, number) =>
      h(
        "a",
        { href: href("tasks", { path, state }), "aria-current": state === present && "true" },
        label,
        h("strong", {}, count(number)),
      );
    const tabs = [
      tab("waiting", "Waiting", due + delayed + unreadable),
      tab("in-hand", "Running", in_hand),
      tab("dead", "Dead", dead),
    ];
    return [
      paused && notice("warn", "The queue is paused: workers get no task."),
      h("nav.tabs", { "aria-label": "States" }, tabs),
      present === "dead" &&
        dead > 1 &&
        h(
          "div.tools.for-all",
          {},
          button("Revive all", () => askToReviveAll(path, dead)),
          button("Discard all", () => askToDiscardAll(path, dead)),
        ),
      taskList(path, present),
    ];
  });
  const isPaused = poll.data?.paused ?? false;
  const toggle =
    poll.data && button(isPaused ? "Resume" : "Pause", () => (isPaused ? askToResume : askToPause)(path));
  return [card(paragraph(visible(path), "mono"), toggle, body), schedules(path)];
}

/** @param {string} path */
function schedules(path) {
  /** @type {Poll<{ schedules: TaskSchedule[] }>} */
  const poll = useRoute(at("tasks/schedules", path), 5000);
  const rows = (poll.data?.schedules ?? []).map(({ name, times, last_tick_ms }) => ({
    key: name,
    cells: [
      text(name, "mono"),
      text(times),
      last_tick_ms === null ? "never" : new Date(last_tick_ms).toLocaleString(),
    ],
  }));
  return rows.length > 0 && card("Schedules", null, table("schedules", ["Name", "Times", "Last tick"], rows));
}

/**
 * @param {string} path
 * @param {string} state
 */
function taskList(path, state) {
  const { page, buttons } = usePages(`${path} ${state}`);
  /** @type {Poll<{ tasks: Task[], next: string | null }>} */
  const poll = useRoute(at("tasks/list", path), 2000, {
    query: { state, page, limit: PAGE },
    raw: ["id", "data"],
  });
  return loaded(poll, ({ tasks, next }) => [
    tasks.length > 0
      ? h(
          "ul.tasks",
          {},
          tasks.map((task) => taskItem(path, task)),
        )
      : empty("No task is in this state."),
    buttons(next),
  ]);
}

/**
 * @param {string} path
 * @param {Task} task
 */
function taskItem(path, task) {
  const { id, key, attempts, age_ms, delay_ms, running_ms } = task;
  const about = [
    counted(attempts, "attempt"),
    age_ms !== null && `submitted ${duration(age_ms)} ago`,
    delay_ms > 0 && `due in ${duration(delay_ms)}`,
    running_ms !== null && `running for ${duration(running_ms)}`,
    key !== null && `key ${key}`,
  ];
  const [last, ...earlier] = task.errors
    .toReversed()
    .map((error) =>
      h(
        "div.error",
        {},
        h("span.small", {}, `Attempt ${error.attempt}, ${duration(error.age_ms)} ago`),
        paragraph(error.text, "mono"),
      ),
    );
  const actions = task.state === "dead" && [
    button("Revive", () => askToRevive(path, task), { name: `Revive task ${id}` }),
    button("Discard", () => askToDiscard(path, task), { name: `Discard task ${id}` }),
  ];
  return h(
    "li",
    { key: id },
    h("div.beside", {}, h("strong", {}, `Task ${id}`), actions),
    text(about.filter(Boolean).join(" · "), "muted small"),
    jsonCell(task.data),
    last,
    earlier.length > 0 &&
      h("details", {}, h("summary.muted.small", {}, counted(earlier.length, "earlier error")), earlier),
  );
}
