// The list of queues, which starts with those that need attention.

import { useRoute } from "../data/poll.js";
import { h } from "../dom.js";
import { count, counted, duration } from "../format.js";
import { useState } from "../live.js";
import { badge, empty, firstRows } from "../parts/blocks.js";
import { text } from "../parts/text.js";
import { folder, here, param } from "../route.js";

/** @import { View } from "../dom.js" */
/** @import { Poll } from "../data/poll.js" */
/** @typedef {{ sessions: Set<number>, longestMs: number }} Workers */
/** @typedef {{ queue: QueueSummary, working: number, labels: [text: string, tone: string][] }} Row */

const PAUSE_MS = 3000;
const MAX_PARTICIPANTS = 10_000;
/** A task may be stuck if it has been due for this long without starting. */
const LONG_WAIT_MS = 60_000;
/** A task may be stuck if it has been running for this long. */
const LONG_RUN_MS = 600_000;
/** The tones of labels that move a queue up the list, most urgent first. */
const URGENCY = ["bad", "warn", "accent"];

/** @returns {Poll<{ queues: QueueSummary[], total: number }>} */
export function useQueues() {
  return useRoute("cluster/queues", PAUSE_MS, { query: { under: folder() } });
}

/**
 * Returns the sessions that are running or waiting for a task, by path, or `undefined` if that is unknown.
 * @returns {Map<string, Workers> | undefined}
 */
function useWorkers() {
  /** @type {Poll<ParticipantPage>} */
  const poll = useRoute("cluster/participants", PAUSE_MS, {
    query: { under: folder(), limit: MAX_PARTICIPANTS },
  });
  if (!poll.data || poll.error || poll.data.total > poll.data.participants.length) return undefined;
  /** @type {Map<string, Workers>} */
  const all = new Map();
  for (const { path, kind, role, detail, session, duration_ms } of poll.data.participants) {
    // A producer can be a waiter too. This prefix of `detail` is part of the wire format.
    const isWorker = role === "holder" || (role === "waiter" && !detail.startsWith("the outcome"));
    if (kind !== "queue" || !isWorker) continue;
    const workers = all.get(path) ?? { sessions: new Set(), longestMs: 0 };
    workers.sessions.add(session);
    if (role === "holder") workers.longestMs = Math.max(workers.longestMs, duration_ms ?? 0);
    all.set(path, workers);
  }
  return all;
}

/**
 * @param {QueueSummary} queue
 * @param {Map<string, Workers> | undefined} workers
 * @returns {Row}
 */
function rowOf(queue, workers) {
  const { due = 0, dead = 0, unreadable = 0, paused = false, longest_wait_ms = 0 } = queue.counts ?? {};
  const { sessions, longestMs = 0 } = workers?.get(queue.path) ?? {};
  const working = sessions?.size ?? 0;
  /** @type {([string, string] | false)[]} */
  const labels = [
    // A queue without workers is only worth a warning if they would have something to do.
    workers !== undefined && working === 0 && ["no workers", due > 0 && !paused ? "warn" : "plain"],
    dead > 0 && [`${count(dead)} dead`, "bad"],
    paused && ["paused", "accent"],
    !paused && longest_wait_ms > LONG_WAIT_MS && [`stuck: due for ${duration(longest_wait_ms)}`, "warn"],
    longestMs > LONG_RUN_MS && [`stuck: running for ${duration(longestMs)}`, "warn"],
    unreadable > 0 && [`stuck: ${count(unreadable)} unreadable`, "warn"],
    !queue.counts && ["not checked", "plain"],
  ];
  return { queue, working, labels: labels.filter((label) => label !== false) };
}

/** @param {Row} row */
function rank({ labels }) {
  const places = labels.map(([, tone]) => URGENCY.indexOf(tone)).filter((place) => place >= 0);
  return Math.min(URGENCY.length, ...places);
}

/**
 * Returns the queues that match the filter, most urgent first.
 * @param {QueueSummary[]} queues
 */
export function useQueueRows(queues) {
  const workers = useWorkers();
  const wanted = param("filter").trim().toLowerCase();
  /** @param {Row} row */
  const fits = ({ queue, labels }) =>
    [queue.path, ...labels.map(([label]) => label)].join("\n").toLowerCase().includes(wanted);
  const rows = queues.map((queue) => rowOf(queue, workers)).filter(fits);
  return rows.sort((a, b) => rank(a) - rank(b));
}

/**
 * @param {Row[]} rows
 * @param {string | undefined} selected
 * @returns {View}
 */
export function queueList(rows, selected) {
  if (rows.length === 0) return empty("No queues found.");
  const revealed = useState(`revealed ${selected}`, { isDone: false });
  /** @param {HTMLElement} element */
  const reveal = (element) => {
    if (!revealed.isDone) element.scrollIntoView({ block: "nearest" });
    revealed.isDone = true;
  };
  /** @param {Row} row */
  const link = ({ queue: { path, tasks }, working, labels }) =>
    h(
      "a",
      {
        key: path,
        href: here({ path, state: null, after: null, task: null }),
        "aria-current": path === selected && "true",
        drawn: path === selected && reveal,
      },
      text(path),
      h(
        "div.tools",
        {},
        h("span.muted.small", {}, counted(tasks, "task"), working > 0 && ` · ${counted(working, "worker")}`),
        labels.map(([label, tone]) => badge(label, tone)),
      ),
    );
  const least = rows.findIndex(({ queue }) => queue.path === selected) + 1;
  return firstRows(rows, (shown) => h("nav.queues", { "aria-label": "Queues" }, shown.map(link)), least);
}
