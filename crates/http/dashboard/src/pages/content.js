// One resource: its size, its live content, and its holders and waiters.

import { at, call, Problem } from "../data/api.js";
import { useRoute } from "../data/poll.js";
import { Stream } from "../data/stream.js";
import { h } from "../dom.js";
import { bytes, clock, count, counted, sentence } from "../format.js";
import { use, useState } from "../live.js";
import {
  badge,
  button,
  card,
  empty,
  facts,
  filterField,
  loaded,
  notice,
  table,
  usePages,
} from "../parts/blocks.js";
import { participantTable } from "../parts/clients.js";
import { confirm } from "../parts/dialog.js";
import { jsonBlock, jsonCell, keyCell, message, paragraph, visible } from "../parts/text.js";
import { href } from "../route.js";
import { entryActions, useTimesToLive } from "./entries.js";
import { groupView, shardsView } from "./groups.js";

/** @import { View } from "../dom.js" */
/** @import { Poll } from "../data/poll.js" */

const MAP_PAGE = 50;
const MAX_MESSAGES = 100;
/** Number of elements in a full sample of a set or a multimap. */
const SAMPLE = 100;

/** @type {Map<string, (path: string) => View>} */
const VIEWS = new Map([
  ["map", mapView],
  ["value", (path) => stateView("values", path)],
  ["long", (path) => stateView("numbers", path)],
  ["topic", topicView],
  ["group", (path) => [groupView(path), participantView(path)]],
  ["shards", shardsView],
  ["set", sampleView],
  ["multimap", sampleView],
  ["permissions", () => card("Rules", null, empty(message("`atomix permit list` prints them.")))],
]);

/**
 * @param {import("../data/catalog.js").TreeNode} node
 * @returns {View}
 */
export function content(node) {
  const { resource, path } = node;
  const title = paragraph(visible(path), "mono");
  if (!resource) {
    return card(
      title,
      null,
      facts([
        ["Kind", "folder"],
        ["Resources", count(node.count)],
        ["Size", bytes(node.bytes)],
      ]),
    );
  }
  const { kind, entries, stopped } = resource;
  const actions = [
    kind === "queue" && h("a", { href: href("tasks", { path }) }, "Show its tasks"),
    kind !== "permissions" && button("Delete", () => askToDelete(resource)),
  ];
  const sizes = facts([
    ["Kind", paragraph(kind)],
    ["Entries", count(entries)],
    ["Size", bytes(resource.bytes)],
  ]);
  const warning = notice(
    "bad",
    message("Its code has panicked. After an upgrade, `atomix resume` lets it go on."),
  );
  return [
    card(title, actions, sizes, stopped && warning),
    !stopped && (VIEWS.get(kind) ?? participantView)(path),
  ];
}

/** @param {Resource} resource */
function askToDelete({ path, kind, entries }) {
  confirm({
    title: "Delete this resource?",
    subject: [
      ["Resource", paragraph(visible(path), "mono")],
      ["Content", paragraph(`${kind} with ${counted(entries, "entry", "entries")}`)],
    ],
    consequence:
      "Its content is lost for good, and clients that have it open get errors. Resources below it stay.",
    verb: "Delete",
    run: async () => {
      // The list may be a minute old. A resource that is in use still changes a little meanwhile.
      const [now] = (await call("cluster/resources", { query: { under: path, limit: 1 } })).resources;
      if (now?.path === path && (now.kind !== kind || now.entries > 2 * entries)) {
        const content = `${now.kind} with ${counted(now.entries, "entry", "entries")}`;
        throw new Problem({ status: 409, detail: `it is now a ${content}: refresh the list, and ask again` });
      }
      await call(at("cluster/resource", path), { method: "DELETE" });
      location.hash = href("resources");
      return "The resource is deleted.";
    },
  });
}

/**
 * Returns a card that tells whether its content is live.
 * @param {string} title
 * @param {Stream} stream
 * @param {View} tools
 * @param {View} body
 */
function liveCard(title, { state, error }, tools, body) {
  const tone = { live: "good", connecting: "plain", suspended: "warn", ended: "bad" }[state];
  const reason = state === "suspended" ? "the gateway has lost its connection to the leader" : error?.message;
  return card(
    title,
    [tools, badge(state, tone)],
    reason && notice("warn", h("strong", {}, "Not live. "), message(sentence(reason))),
    h("div", { class: reason && "stale" }, body),
  );
}

/**
 * Each event, also `ready` and `gap`, makes the page read its entries again. So it never differs for long.
 * @param {string} path
 */
function mapView(path) {
  const keys = useState(`keys ${path}`, { filter: "" });
  const prefix = keys.filter || null;
  const { page, buttons } = usePages(`${path} ${prefix}`);
  /** @type {Poll<EntryPage>} */
  const poll = useRoute(at("maps/entries", path), 30_000, {
    query: { prefix, page, limit: MAP_PAGE },
    raw: ["key", "value"],
  });
  const watched = useState(`entries ${path}`, { poll });
  watched.poll = poll;
  const stream = use(`map ${path}`, () => new Stream("maps", path, () => watched.poll.refresh()));
  /** @param {EntryPage} found */
  const entries = (found) => {
    if (found.entries.length === 0)
      return [empty(prefix ? "No key begins with this." : "The map is empty."), buttons(null)];
    const times = useTimesToLive(path, `${page} ${prefix}`, found.entries);
    const rows = found.entries.map((entry) => ({
      key: entry.key,
      cells: [
        keyCell(entry.key),
        jsonCell(entry.value),
        entry.version,
        times?.get(entry.key),
        entryActions(path, entry),
      ],
    }));
    return [
      table("entries", ["Key", "Value", "#Version", "#Time to live", "!Actions"], rows),
      buttons(found.next),
    ];
  };
  return liveCard("Entries", stream, filterField("Keys that begin with", keys), loaded(poll, entries));
}

/**
 * Each event of a value or a number is the whole state, so a gap loses nothing.
 * @param {string} noun
 * @param {string} path
 */
function stateView(noun, path) {
  const held = useState(`state ${noun} ${path}`, {
    json: /** @type {RawJson | null | undefined} */ (undefined),
  });
  /** @type {(name: string, data: RawJson) => void} */
  const listener = (name, data) => {
    if (name === "value") held.json = data;
    if (name === "none") held.json = null;
  };
  const stream = use(`${noun} ${path}`, () => new Stream(noun, path, listener));
  const absent = empty(held.json === null ? "There is no value." : "Loading…");
  return liveCard("Value", stream, null, held.json ? h("div.padded", {}, jsonBlock(held.json)) : absent);
}

/** @param {string} path */
function topicView(path) {
  /** @type {{ key: number, time: Date, json: RawJson | null }[]} */
  const none = [];
  const log = useState(`messages ${path}`, {
    messages: none,
    received: 0,
    held: /** @type {typeof none | null} */ (null),
  });
  /** @type {(name: string, data: RawJson) => void} */
  const listener = (name, data) => {
    if (name !== "message" && name !== "gap") return;
    log.received += 1;
    log.messages.unshift({ key: log.received, time: new Date(), json: name === "gap" ? null : data });
    log.messages.splice(MAX_MESSAGES);
  };
  const stream = use(`topic ${path}`, () => new Stream("topics", path, listener));
  const hold = () => {
    log.held = log.held ? null : [...log.messages];
  };
  const gap = badge("Messages may be missing here", "warn");
  const rows = (log.held ?? log.messages).map(({ key, time, json }) => ({
    key,
    cells: [clock(time), json ? jsonCell(json) : gap],
  }));
  const body =
    rows.length > 0
      ? table("messages", ["Received", "Message"], rows)
      : empty("Messages appear here when they are published.");
  return liveCard("Latest messages", stream, button("Pause", hold, { pressed: log.held !== null }), body);
}

/** @param {string} path */
function sampleView(path) {
  /** @type {Poll<{ elements: { key?: RawJson, value: RawJson }[] }>} */
  const poll = useRoute(at("cluster/sample", path), 2000, { raw: ["key", "value"] });
  const body = loaded(poll, ({ elements }) => {
    if (elements.length === 0) return empty("It is empty.");
    const rows = elements.map(({ key, value }) => ({
      key: `${key} ${value}`,
      cells: key ? [keyCell(key), jsonCell(value)] : [keyCell(value)],
    }));
    const heads = elements[0]?.key ? ["Key", "Value"] : ["Element"];
    return [table("elements", heads, rows), rows.length === SAMPLE && h("footer", {}, `The first ${SAMPLE}`)];
  });
  return card("Elements", null, body);
}

/** @param {string} path */
function participantView(path) {
  /** @type {Poll<ParticipantPage>} */
  const poll = useRoute("cluster/participants", 1000, { query: { at: path } });
  const body = loaded(poll, ({ participants }) =>
    participants.length > 0
      ? participantTable(participants, { hasPaths: false, hasClients: true })
      : empty("No client holds it or waits for it."),
  );
  return card("Holders and waiters", null, body);
}
