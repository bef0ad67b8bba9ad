// The overview: members, charts, findings, and the changes that this tab has seen.

import { call } from "../data/api.js";
import { history, leaderOf, useManages, useStatus } from "../data/cluster.js";
import { usePoll } from "../data/poll.js";
import { h } from "../dom.js";
import { bytes, clock, counted, duration, sentence } from "../format.js";
import { useState } from "../live.js";
import { badge, button, card, empty, loaded, pageHead } from "../parts/blocks.js";
import { chart, linear, logarithmic } from "../parts/chart.js";
import { message } from "../parts/text.js";
import { href } from "../route.js";
import { members } from "./members.js";

/** @import { View } from "../dom.js" */

/** An examination opens a session and lists all resources, so it is rare. */
const DOCTOR_PAUSE_MS = 60_000;
/** Time for which the members must stay the same before the doctor looks at a change. */
const SETTLE_MS = 1500;
/** @type {Record<string, string>} */
const SEVERITIES = { critical: "bad", warning: "warn" };
/**
 * The page for each subject of a finding, and where its text names a resource. Findings about servers have
 * no link, because the overview is their page.
 * @type {Record<string, { page: string, path?: RegExp }>}
 */
const PAGES = {
  "busy-client": { page: "sessions" },
  "dead-tasks": { page: "tasks", path: /^(\/.*) has / },
  "idle-shards": { page: "resources", path: /^(?:at )?(\/.*?)(?:, | has )/ },
  "large-resource": { page: "resources", path: /^(\/.*) is large/ },
  "long-wait": { page: "holders" },
  quota: { page: "resources" },
  "sick-instance": { page: "resources", path: /(?:^|failing )at (\/.*?)[,:] / },
  "stopped-resource": { page: "resources", path: /^(\/.*?): / },
};

/** @returns {View} */
export function overview() {
  const status = useStatus();
  const rates = [
    { name: "Writes", points: history.writes },
    { name: "Reads", points: history.reads },
  ];
  const times = [
    { name: "Disk sync", points: history.syncMs },
    { name: "Read", points: history.readMs },
  ];
  return [
    pageHead("Overview", status.data ? summary(status.data) : "\u00a0"),
    loaded(status, members),
    h(
      "div.pair",
      {},
      chart(
        "Requests per second",
        linear,
        rates,
        "Commands that the leader applies, and queries at all servers. The dashboard's own reads count too.",
      ),
      chart(
        "Latency in ms",
        logarithmic,
        times,
        "The leader's typical sync, and one linearizable read by the gateway each second, on a logarithmic scale. Clients' own times may differ.",
      ),
    ),
    h("div.pair", {}, doctor(), changes()),
  ];
}

/** @param {ClusterStatus} status */
function summary(status) {
  const leader = leaderOf(status);
  const state = leader?.gauges.state_bytes;
  const quota = leader?.gauges.state_quota_bytes;
  const parts = [
    status.leader === null ? "No server leads" : `Server ${status.leader} leads in term ${status.term}`,
    status.joint && "the voters are changing",
    leader && counted(leader.sessions, "session"),
    state !== undefined && `${bytes(state)} of state${quota ? `, with a quota of ${bytes(quota)}` : ""}`,
    status.cluster && `cluster ${status.cluster.slice(0, 8)}`,
  ];
  return parts.filter(Boolean).join(" · ");
}

function doctor() {
  const manages = useManages();
  if (manages === false)
    return card("Doctor", null, empty(message("The doctor needs the right `manage` at `/`.")));
  // Without a leader the right stays unknown, and the findings matter most.
  const status = useStatus().data;
  if (manages === undefined && (!status || leaderOf(status))) return card("Doctor", null, empty("Loading…"));
  /** @type {(signal: AbortSignal, poll: import("../data/poll.js").Poll<DoctorReport>) => Promise<DoctorReport>} */
  const load = (signal, poll) => {
    // The doctor waits for silent servers, and its card shows the age of the findings anyway.
    const waiting = setInterval(() => poll.noteProgress(), 1000);
    return call("cluster/doctor", { signal }).finally(() => clearInterval(waiting));
  };
  const poll = usePoll("doctor", DOCTOR_PAUSE_MS, load);
  const seen = useState("doctor's last change", { at: history.changes[0]?.at ?? 0 });
  const changed = history.changes[0]?.at ?? 0;
  if (changed > seen.at && performance.now() - changed > SETTLE_MS) {
    seen.at = changed;
    poll.refresh();
  }
  const isBehind = poll.isLoading || changed > seen.at;
  const age = isBehind || !poll.data ? "Examining…" : `${duration(performance.now() - poll.loadedAt)} ago`;
  const aside = [h("span.muted.small", {}, age), button("Examine", () => poll.refresh())];
  return card("Doctor", aside, loaded(poll, findings));
}

/** @param {DoctorReport} report */
function findings(report) {
  if (report.findings.length === 0) return empty("The doctor has found nothing wrong.");
  const rows = report.findings.map(({ severity, subject, problem, remedy }) =>
    h(
      "li",
      {},
      badge(severity, SEVERITIES[severity]),
      h(
        "div",
        {},
        h("p", {}, message(sentence(problem)), pageLink(subject, problem)),
        h("p.muted.small", {}, message(sentence(remedy))),
      ),
    ),
  );
  return h("ul.findings", {}, rows);
}

/**
 * @param {string} subject
 * @param {string} problem
 * @returns {View}
 */
function pageLink(subject, problem) {
  const target = PAGES[subject];
  if (!target) return null;
  const path = target.path?.exec(problem)?.[1];
  return [" ", h("a", { href: href(target.page, path ? { path } : {}) }, `Show ${target.page}`)];
}

function changes() {
  const rows = history.changes.map(({ time, text, tone }) =>
    h("li", { "data-tone": tone }, h("time.muted", {}, clock(time)), h("span.dot"), text),
  );
  const none = empty("Nothing has changed since this page was opened.");
  const list = h("ol.changes", { tabindex: 0, "aria-label": "Changes" }, rows);
  return card("Changes", h("span.muted.small", {}, "seen by this tab"), rows.length > 0 ? list : none);
}
