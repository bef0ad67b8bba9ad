// The components that the pages are built from.

import { useHasNoLeader } from "../data/cluster.js";
import { refreshAll } from "../data/poll.js";
import { h } from "../dom.js";
import { count, duration, sentence } from "../format.js";
import { redraw } from "../live.js";
import { go, param, replace, route } from "../route.js";
import { message } from "./text.js";

/** @import { View } from "../dom.js" */

/** The number of rows that a list shows initially, and that each "Show more" click adds. */
const ROWS = 100;
/** Without a leader, requests only time out, so this explains more than their errors do. */
export const NO_LEADER =
  "No leader is available. The cluster can't respond until a majority of its voters can reach each other.";

/** @type {(title: string, summary: View, ...tools: View[]) => View} */
export const pageHead = (title, summary, ...tools) =>
  h(
    "header.page-head",
    {},
    h("div", {}, h("h1", {}, title), h("p.muted", {}, summary)),
    h("div.tools", {}, tools),
  );

/** @type {(title: View, aside: View, ...content: View[]) => View} */
export const card = (title, aside, ...content) =>
  h("section.card", {}, h("header", {}, h("h2", {}, title), h("div.tools", {}, aside)), content);

/**
 * Returns a card that shows whether its content is live.
 * @param {string} title
 * @param {import("../data/stream.js").Stream} stream
 * @param {View} tools
 * @param {View} body
 */
export function liveCard(title, { state, error }, tools, body) {
  const tone = { live: "good", connecting: "plain", suspended: "warn", ended: "bad" }[state];
  const cause = state === "suspended" ? "the server lost its connection to the leader" : error?.message;
  const reason = cause && useHasNoLeader() ? NO_LEADER : cause;
  return card(
    title,
    [tools, badge(state === "ended" ? "disconnected" : state, tone)],
    reason &&
      notice(
        "warn",
        h("strong", {}, "Live updates stopped. "),
        message(sentence(reason)),
        state === "ended" && retryButton(),
      ),
    h("div", { class: reason && "stale" }, body),
  );
}

/** @type {(label: View, tone?: string) => View} */
export const badge = (label, tone = "plain") => h("span.badge", { "data-tone": tone }, label);

/** @type {(...content: View[]) => View} */
export const empty = (...content) => h("p.empty", {}, content);

/** @type {(tone: string, ...content: View[]) => View} */
export const notice = (tone, ...content) => h("p.notice", { "data-tone": tone }, content);

/**
 * Returns a list of names and values.
 * @param {[string, View][]} rows
 */
export function facts(rows) {
  return h(
    "dl.facts",
    {},
    rows.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))),
  );
}

/**
 * Returns a button. If `obstacle` is set, the button does nothing and shows that text as its tooltip. Unlike
 * a disabled button, it can still have the focus.
 * @param {string} label
 * @param {() => void} action
 * @param {{ obstacle?: string | false, tone?: string, name?: string, key?: string, pressed?: boolean }} options
 */
export function button(label, action, { obstacle, tone, name, key, pressed } = {}) {
  const onclick = () => {
    if (!obstacle) action();
    redraw();
  };
  const aria = {
    "aria-disabled": obstacle && "true",
    "aria-label": name,
    "aria-pressed": pressed?.toString(),
  };
  return h("button", { type: "button", key, onclick, title: obstacle, "data-tone": tone, ...aria }, label);
}

/** Returns a button that repeats the page's rejected requests, which a new permission may allow. */
function retryButton() {
  return [" ", button("Try again", refreshAll)];
}

/** Returns the placeholder for data that hasn't arrived yet. */
export function loading() {
  return useHasNoLeader() ? notice("warn", NO_LEADER) : empty("Loading…");
}

/**
 * Returns a search field that stores its text in a parameter as the user types.
 * @param {string} label
 * @param {string} name
 * @param {import("../route.js").Params} resets the parameters that no longer apply when the text changes
 */
export function filterField(label, name = "filter", resets = {}) {
  /** @param {{ target: HTMLInputElement }} event */
  const oninput = ({ target }) => replace({ ...resets, [name]: target.value });
  return h("input", {
    type: "search",
    placeholder: label,
    "aria-label": label,
    value: param(name),
    oninput,
  });
}

/**
 * Returns a button that switches the `order` parameter on and off.
 * @param {string} label
 * @param {string} order
 */
export function orderButton(label, order) {
  const pressed = param("order") === order;
  return button(label, () => replace({ order: pressed ? null : order }), { pressed });
}

/**
 * Returns a table. Prefix a heading with `#` for a column of numbers, or with `!` for a column of buttons.
 * @param {string} name the table's CSS class, which sets the column widths
 * @param {string[]} heads
 * @param {{ key: string | number, cells: View[], class?: string | false }[]} rows
 */
export function table(name, heads, rows) {
  const classes = heads.map((head) => ({ "#": "number", "!": "actions" })[head.charAt(0)]);
  const labels = heads.map((head) => head.replace(/^[#!]/, ""));
  const titles = labels.map((label, at) =>
    h("th", { class: classes[at], "data-label": label }, h("span", {}, label)),
  );
  const body = rows.map((row) =>
    h(
      "tr",
      { key: row.key, class: row.class },
      row.cells.map((cell, at) => h("td", { class: classes[at], "data-label": labels[at] }, cell)),
    ),
  );
  return h(
    "div.scrolls",
    {},
    h("table", { class: name }, h("thead", {}, h("tr", {}, titles)), h("tbody", {}, body)),
  );
}

/**
 * Shows the first rows of a list, with a button to show more.
 * @template T
 * @param {T[]} rows
 * @param {(shown: T[]) => View} view
 * @param {number} least the number of rows that must be shown in any case
 * @returns {View}
 */
export function firstRows(rows, view, least = 0) {
  const most = Math.max(ROWS, least, Number.parseInt(param("rows"), 10) || 0);
  const more = button("Show more", () => replace({ rows: String(most + ROWS) }));
  return [
    view(rows.slice(0, most)),
    rows.length > most && h("footer", {}, `Showing ${count(most)} of ${count(rows.length)}`, more),
  ];
}

/**
 * Returns the current page cursor for a paginated API list, and a function that renders the paging buttons.
 * The API can't page backward, so the URL has the cursor of each page up to the current one.
 */
export function pages() {
  const cursors = route().params.getAll("after");
  const previous = { after: cursors.slice(0, -1) };
  /** @type {(rows: unknown[], next: string | null) => View} */
  const buttons = (rows, next) => {
    // If this page's rows were removed, earlier pages may still have some.
    if (rows.length === 0 && !next && cursors.length > 0) replace(previous);
    if (!next && cursors.length === 0) return null;
    return h(
      "footer",
      {},
      `Page ${cursors.length + 1}`,
      button("Previous", () => go(previous), {
        obstacle: cursors.length === 0 && "This is the first page.",
      }),
      button("Next", () => go({ after: [...cursors, next ?? ""] }), {
        obstacle: !next && "This is the last page.",
      }),
    );
  };
  return { page: cursors.at(-1), buttons };
}

/**
 * Shows a poll's data, or a message while the data is loading or unavailable. Adds a warning to stale data.
 * @template T
 * @param {import("../data/poll.js").Poll<T>} poll
 * @param {(data: T) => View} view
 * @param {View} ifForbidden advice to show if the user doesn't have permission
 * @returns {View}
 */
export function loaded(poll, view, ifForbidden = null) {
  const { data, error } = poll;
  if (data === undefined || error?.isFinal) {
    if (!error || (!error.isFinal && useHasNoLeader())) return loading();
    return notice(
      error.isFinal ? "plain" : "warn",
      message(sentence(error.message)),
      " ",
      error.status === 403 && [ifForbidden, retryButton()],
    );
  }
  return [staleNotice(poll), h("div.loaded", { class: poll.isStale && "stale" }, view(data))];
}

/**
 * Returns a warning with the age of a poll's data, if that data is stale.
 * @param {Pick<import("../data/poll.js").Poll<unknown>, "isStale" | "error" | "loadedAt">} poll
 */
export function staleNotice({ isStale, error, loadedAt }) {
  const cause = useHasNoLeader() ? NO_LEADER : (error?.message ?? "the cluster is responding slowly");
  const reason = message(sentence(cause));
  const age = duration(performance.now() - loadedAt);
  return isStale && notice("warn", h("strong", {}, `Last updated ${age} ago. `), reason);
}
