// The list of queues, which points out those that have dead tasks or no workers.

import { at } from "../data/api.js";
import { scope } from "../data/catalog.js";
import { useRoute } from "../data/poll.js";
import { h } from "../dom.js";
import { count, counted } from "../format.js";
import { badge, firstRows } from "../parts/blocks.js";
import { text } from "../parts/text.js";
import { href } from "../route.js";

/** @import { View } from "../dom.js" */
/** @import { Poll } from "../data/poll.js" */

const PAUSE_MS = 3000;
const MAX_PARTICIPANTS = 10_000;
/** The most queues to poll individually, if the user can't list the dead tasks of the whole cluster. */
const MAX_ASKED = 20;

/**
 * Returns the number of dead tasks by path.
 * @param {Resource[]} queues
 * @returns {Map<string, number>}
 */
function useDeadTasks(queues) {
  /** @type {Poll<{ queues: { path: string, dead: number }[] }>} */
  const all = useRoute("cluster/dead-tasks", PAUSE_MS);
  if (!all.error?.isFinal) return new Map(all.data?.queues.map(({ path, dead }) => [path, dead]));
  const asked = queues.filter(({ entries }) => entries > 0).slice(0, MAX_ASKED);
  return new Map(
    asked.map(({ path }) => [path, useRoute(at("tasks/counts", path), PAUSE_MS).data?.dead ?? 0]),
  );
}

/**
 * Returns the sessions that are running or waiting for a task, by path, or `undefined` if that is unknown.
 * @returns {Map<string, Set<number>> | undefined}
 */
function useWorkers() {
  /** @type {Poll<ParticipantPage>} */
  const poll = useRoute("cluster/participants", PAUSE_MS, {
    query: { under: scope.under, limit: MAX_PARTICIPANTS },
  });
  if (!poll.data || poll.error || poll.data.total > poll.data.participants.length) return undefined;
  const workers = new Map();
  for (const { path, kind, role, detail, session } of poll.data.participants) {
    // A producer can be a waiter too. This prefix of `detail` is part of the wire format.
    const isWorker = role === "holder" || (role === "waiter" && !detail.startsWith("the outcome"));
    if (kind === "queue" && isWorker) workers.set(path, (workers.get(path) ?? new Set()).add(session));
  }
  return workers;
}

/**
 * @param {Resource[]} queues
 * @param {string | undefined} selected
 * @returns {View}
 */
export function queueList(queues, selected) {
  const deadTasks = useDeadTasks(queues);
  const workers = useWorkers();
  /** @param {Resource} queue */
  const link = ({ path, entries }) => {
    const dead = deadTasks.get(path) ?? 0;
    const working = workers?.get(path)?.size ?? 0;
    // An idle queue without workers is only worth a warning once tasks pile up.
    const noWorkers = badge("no workers", entries > dead ? "warn" : "plain");
    return h(
      "a",
      { key: path, href: href("tasks", { path }), "aria-current": path === selected && "true" },
      text(path),
      h(
        "div.tools",
        {},
        h(
          "span.muted.small",
          {},
          counted(entries, "task"),
          working > 0 && ` · ${counted(working, "worker")}`,
        ),
        workers && working === 0 && noWorkers,
        dead > 0 && badge(`${count(dead)} dead`, "bad"),
      ),
    );
  };
  return firstRows("queues", queues, (shown) => h("nav.queues", { "aria-label": "Queues" }, shown.map(link)));
}
