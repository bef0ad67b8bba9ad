// Polls the cluster's status and the user's permissions, and records the history for the overview page.

import { call } from "./api.js";
import { refreshAll, usePoll } from "./poll.js";

/** @typedef {{ at: number, value: number | null }} Point */

/** The time span that the charts show. */
export const WINDOW_MS = 120_000;
/** The longest interval between two points that a chart still connects with a line. */
export const GAP_MS = 3500;
const STATUS_PAUSE_MS = 200;
const SAMPLE_MS = 1000;
const MAX_CHANGES = 50;

export const history = {
  /** @type {Point[]} */ writes: [],
  /** @type {Point[]} */ reads: [],
  /** @type {Point[]} */ readMs: [],
  /** @type {Point[]} */ syncMs: [],
  /** @type {{ at: number, time: Date, text: string, tone: string, isElection: boolean }[]} */ changes: [],
  /** When the leader, the members or their readiness last changed. */
  changedAt: 0,
};

/** @type {ClusterStatus | undefined} */
let latest;
/** @type {{ at: number, status: ClusterStatus } | undefined} */
let sampled;

export function useStatus() {
  /** @type {(signal: AbortSignal) => Promise<ClusterStatus>} */
  const load = async (signal) => {
    const status = await call("cluster/status", { signal });
    if (latest) noteChanges(latest, status);
    latest = status;
    sample(status);
    return status;
  };
  // Don't back off after slow responses. The gateway shares its status queries among all requests, so
  // frequent polling adds little load.
  return usePoll("status", STATUS_PAUSE_MS, load, 0);
}

/** Returns the cluster's name, or the start of its ID if it has no name. */
export function useClusterName() {
  const status = useStatus().data;
  return status?.name ?? (status?.cluster ? `cluster ${status.cluster.slice(0, 8)}` : undefined);
}

/** Returns whether the servers report that they have no leader. */
export function useHasNoLeader() {
  const { data, isStale } = useStatus();
  return !isStale && data?.leader === null;
}

function useProbe() {
  /** @type {(signal: AbortSignal, poll: import("./poll.js").Poll<Probe>) => Promise<Probe>} */
  const load = async (signal, { data: before }) => {
    /** @type {Probe} */
    const probe = await call("cluster/probe", { signal });
    add(history.readMs, probe.read_micros / 1000);
    // A new permission may allow a request that was rejected.
    if (before && String(before.folders) !== String(probe.folders)) refreshAll();
    return probe;
  };
  return usePoll("probe", SAMPLE_MS, load, 0).data;
}

/**
 * Returns whether the user has the `manage` permission at `/`, or `undefined` until a leader has responded.
 */
export function useManages() {
  return useProbe()?.manages;
}

/** Returns the outermost folders that the user may read, or an empty list if they are unknown. */
export function useFolders() {
  return useProbe()?.folders ?? [];
}

/**
 * Returns the leader's own status, or `null` if there is no leader or it isn't responding.
 * @param {ClusterStatus} status
 */
export function leaderOf(status) {
  return status.members.find((member) => member.server === status.leader)?.status ?? null;
}

/**
 * @param {Point[]} points
 * @param {number | null} value
 */
function add(points, value) {
  const at = performance.now();
  points.push({ at, value });
  while (points[0] && points[0].at < at - WINDOW_MS) points.shift();
}

/** @param {ClusterStatus} status */
function sample(status) {
  const at = performance.now();
  const before = sampled;
  if (before && at - before.at < SAMPLE_MS) return;
  sampled = { at, status };
  const sync = leaderOf(status)?.gauges.disk_sync_micros;
  add(history.syncMs, sync === undefined ? null : sync / 1000);
  if (!before || at - before.at > GAP_MS) return;
  /** @type {(member: Member, counter: keyof ServerStatus["counters"]) => number} */
  const rate = ({ server, status: now }, counter) => {
    const then = before.status.members.find((member) => member.server === server)?.status;
    const ms = now && then ? at - now.age_ms - (before.at - then.age_ms) : 0;
    // A restart resets the counters, so the difference can be negative.
    return now && then && ms > 0
      ? (Math.max(0, now.counters[counter] - then.counters[counter]) * 1000) / ms
      : 0;
  };
  // Count writes only on the leader, because a follower that is catching up also applies old commands.
  const leader = status.members.find((member) => member.server === status.leader);
  add(history.writes, leader ? rate(leader, "commands_applied") : 0);
  add(
    history.reads,
    status.members.reduce((sum, member) => sum + rate(member, "queries_answered"), 0),
  );
}

/**
 * @param {ClusterStatus} before
 * @param {ClusterStatus} now
 */
function noteChanges(before, now) {
  /** @type {(text: string, tone: string, isElection?: boolean) => void} */
  const note = (text, tone, isElection = false) => {
    history.changes.unshift({ at: performance.now(), time: new Date(), text, tone, isElection });
    history.changes.splice(MAX_CHANGES);
    history.changedAt = performance.now();
  };
  for (const { server, status } of now.members) {
    const then = before.members.find((member) => member.server === server);
    if (!then) note(`Server ${server} joined the cluster.`, "good");
    else if (then.status && !status) note(`Server ${server} stopped responding.`, "bad");
    else if (!then.status && status) note(`Server ${server} is responding again.`, "good");
    // Readiness changes with every election, so it isn't worth a line in the list.
    else if (then.status?.ready !== status?.ready) history.changedAt = performance.now();
  }
  for (const { server } of before.members) {
    if (!now.members.some((member) => member.server === server))
      note(`Server ${server} left the cluster.`, "plain");
  }
  if (now.leader === null && before.leader !== null) note("The cluster has no leader.", "warn");
  if (now.leader !== null && (now.leader !== before.leader || now.term !== before.term)) {
    note(`Server ${now.leader} became the leader in term ${now.term}.`, "accent", true);
  }
}
