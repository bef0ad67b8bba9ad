// The Overview page: the servers, charts, the doctor's findings, and the changes since this tab was opened.

import { history, leaderOf, useManages, useStatus } from "../data/cluster.js";
import { useDoctor } from "../data/doctor.js";
import { h } from "../dom.js";
import { bytes, clock, counted, duration, sentence } from "../format.js";
import { badge, button, card, empty, loaded, pageHead } from "../parts/blocks.js";
import { chart, linear, logarithmic } from "../parts/chart.js";
import { message } from "../parts/text.js";
import { href } from "../route.js";
import { members } from "./members.js";

/** @import { View } from "../dom.js" */

/** @type {Record<string, string>} */
const SEVERITIES = { critical: "bad", warning: "warn" };
/**
 * For each subject of a finding, the page to link to, and a pattern that extracts the resource's path from
 * the finding's text. Findings about servers have no link, because the servers are already on this page.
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
    h("div.pair", {}, doctor(), changes()),
    h(
      "div.pair",
      {},
      chart(
        "Requests per second",
        linear,
        rates,
        "Writes on the leader and reads on all servers, including the dashboard's own reads.",
      ),
      chart(
        "Latency (ms, log scale)",
        logarithmic,
        times,
        "The leader's typical disk sync, and a test read that the dashboard sends every second.",
      ),
    ),
  ];
}

/** @param {ClusterStatus} status */
function summary(status) {
  const leader = leaderOf(status);
  const state = leader?.gauges.state_bytes;
  const quota = leader?.gauges.state_quota_bytes;
  const parts = [
    status.leader === null ? "No leader" : `Server ${status.leader} is the leader in term ${status.term}`,
    status.joint && "membership change in progress",
    leader && counted(leader.sessions, "session"),
    state !== undefined && `${bytes(state)} of state${quota ? ` (quota: ${bytes(quota)})` : ""}`,
    status.cluster && `cluster ID ${status.cluster.slice(0, 8)}`,
  ];
  return parts.filter(Boolean).join(" · ");
}

function doctor() {
  const doctor = useDoctor();
  if (!doctor) {
    const denial = message("You need the `manage` permission at `/` to run the doctor.");
    return card("Doctor", null, empty(useManages() === false ? denial : "Loading…"));
  }
  const { poll, isRunning } = doctor;
  const age =
    isRunning || !poll.data ? "Checking…" : `Checked ${duration(performance.now() - poll.loadedAt)} ago`;
  const aside = [h("span.muted.small", {}, age), button("Check now", () => poll.refresh())];
  return card("Doctor", aside, loaded(poll, findings));
}

/** @param {DoctorReport} report */
function findings(report) {
  if (report.findings.length === 0) return empty("No problems found.");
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
  // The doctor checks the whole cluster, so a folder could hide what it found.
  return [
    " ",
    h("a", { href: href(target.page, { folder: null, path: path ?? null }) }, `View ${target.page}`),
  ];
}

function changes() {
  const rows = history.changes.map(({ time, text, tone }) =>
    h("li", { "data-tone": tone }, h("time.muted", {}, clock(time)), h("span.dot"), text),
  );
  const none = empty("No leader or membership changes so far.");
  const list = h("ol.changes", { tabindex: 0, "aria-label": "Recent changes" }, rows);
  return card(
    "Recent changes",
    h("span.muted.small", {}, "Since you opened this tab"),
    rows.length > 0 ? list : none,
  );
}
