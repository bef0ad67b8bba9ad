// The server cards on the overview page, including the fault injection buttons of `atomix dev`.

import { call, Problem } from "../data/api.js";
import { useManages } from "../data/cluster.js";
import { useRoute } from "../data/poll.js";
import { h } from "../dom.js";
import { bytes, count, counted, measure, sentence } from "../format.js";
import { redraw } from "../live.js";
import { badge, button, facts } from "../parts/blocks.js";
import { explain, report } from "../parts/dialog.js";
import { message, text } from "../parts/text.js";

/** @import { View } from "../dom.js" */
/** @typedef {import("../data/poll.js").Poll<DevServers>} Conditions */

/** @type {Record<string, string>} */
const CONDITIONS = {
  killed: "Killed, as if by `kill -9`. Its data is intact.",
  frozen: "Frozen, as if by `SIGSTOP`.",
  isolated: "Running, but disconnected from the network.",
};

/** @param {ClusterStatus} cluster */
export function members(cluster) {
  /** @type {Conditions | undefined} */
  const conditions = cluster.controls && useManages() !== false ? useRoute("dev/servers", 2000) : undefined;
  return h(
    "div.members",
    {},
    cluster.members.map((member) => memberCard(member, cluster, conditions)),
  );
}

/**
 * @param {Member} member
 * @param {ClusterStatus} cluster
 * @returns {[string, string]} the role and its tone
 */
function roleOf({ status, server, kind }, cluster) {
  if (!status) return ["unreachable", "bad"];
  if (status.role === "leader")
    return server === cluster.leader ? ["leader", "accent"] : ["former leader", "warn"];
  if (kind === "reserve") return [kind, "plain"];
  // Operators don't need to distinguish the pre-vote phase from the election itself.
  if (status.role === "pre-candidate") return ["candidate", "warn"];
  return [
    status.role === "follower" && kind !== "voter" ? kind.replace("learner", "standby") : status.role,
    status.ready ? "good" : "warn",
  ];
}

/**
 * @param {Member} member
 * @param {ClusterStatus} cluster
 * @param {Conditions | undefined} conditions
 */
function memberCard(member, cluster, conditions) {
  const { server, address, zone, next, status, error } = member;
  const [role, tone] = roleOf(member, cluster);
  const condition =
    conditions?.data?.servers.find((known) => known.server === server)?.condition ?? "running";
  const note = CONDITIONS[condition] ?? error ?? status?.notice;
  const sync = status?.gauges.disk_sync_micros;
  const lag = status?.lag ?? null;
  return h(
    "section.card.member",
    { key: server, "data-server": server, "data-role": role },
    h("header", {}, h("h2", {}, `Server ${server}`), badge(role, tone)),
    text([address, zone, status?.version && `v${status.version}`].filter(Boolean).join(" · "), "muted small"),
    facts([
      ["Lag", lag === null ? "–" : counted(lag, "entry", "entries")],
      ["Commit index", status ? count(status.commit_index) : "–"],
      ["Term", status ? count(status.term) : "–"],
      ["Disk sync", sync === undefined ? "–" : `${measure(sync / 1000)} ms`],
    ]),
    h(
      "div.state",
      {},
      status && disk(status),
      note && h("p.small", {}, message(sentence(note))),
      next && h("p.small", {}, message(sentence(`this server ${next}`))),
    ),
    conditions?.data && !conditions.error?.isFinal && controls(server, condition, conditions),
  );
}

/** @param {ServerStatus} status */
function disk({ gauges, full }) {
  const { disk_total_bytes: total, disk_free_bytes: free = 0, data_directory_bytes: used = 0 } = gauges;
  if (!total) return h("p.muted.small", {}, "In-memory storage");
  const share = 1 - free / total;
  const tone = full ? "bad" : share > 0.9 ? "warn" : "plain";
  return [
    h("div.meter", { "data-tone": tone, "--share": share.toFixed(3) }),
    h("p.muted.small", {}, `${bytes(used)} of data · ${bytes(free)} of ${bytes(total)} free`),
  ];
}

/**
 * @param {number} server
 * @param {string} condition
 * @param {Conditions} conditions
 * @returns {View}
 */
function controls(server, condition, conditions) {
  /** @param {string} wanted */
  const change = async (wanted) => {
    try {
      conditions.data = await call("dev/servers", { method: "PUT", query: { server, condition: wanted } });
    } catch (error) {
      report(explain(Problem.from(error)));
    }
    conditions.refresh();
    redraw();
  };
  const isLast = !conditions.data?.servers.some(
    (other) => other.server !== server && other.condition === "running",
  );
  const obstacle =
    isLast && "One server must keep running, because the dashboard needs it to restore the others.";
  /** @type {(label: string, wanted: string, key: string) => View} */
  const control = (label, wanted, key) => {
    const options = wanted === "running" ? { tone: "primary" } : { obstacle };
    return button(label, () => change(wanted), { ...options, key, name: `${label} server ${server}` });
  };
  // The undo button has the same key as the button that caused the fault, so it keeps the focus.
  const undo = control(
    condition === "killed" ? "Restart" : condition === "frozen" ? "Unfreeze" : "Reconnect",
    "running",
    condition,
  );
  const faults = [
    control("Kill", "killed", "killed"),
    control("Freeze", "frozen", "frozen"),
    control("Isolate", "isolated", "isolated"),
  ];
  return h("footer", {}, condition === "running" ? faults : [undo]);
}
