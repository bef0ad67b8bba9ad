// The details of one resource: its size, its live content, and its holders and waiters.

import { at, call, Problem } from "../data/api.js";
import { findResource } from "../data/catalog.js";
import { useRoute } from "../data/poll.js";
import { Stream } from "../data/stream.js";
import { h } from "../dom.js";
import { bytes, clock, count, counted } from "../format.js";
import { use, useState } from "../live.js";
import {
  badge,
  button,
  card,
  empty,
  facts,
  filterField,
  liveCard,
  loaded,
  notice,
  pages,
  table,
} from "../parts/blocks.js";
import { participantTable } from "../parts/clients.js";
import { confirm } from "../parts/dialog.js";
import { jsonCell, keyCell, message, paragraph, visible } from "../parts/text.js";
import { go, href, param } from "../route.js";
import { entryActions, ttlButton } from "./entries.js";
import { groupView, shardsView } from "./groups.js";
import { journalView } from "./journal.js";
import { useEntries } from "./key_filter.js";
import { askToAdd } from "./new_entry.js";
import { counterView, leaderView, valueView } from "./variables.js";

/** @import { View } from "../dom.js" */
/** @import { Poll } from "../data/poll.js" */

const MAX_MESSAGES = 100;
/** The maximum number of elements that the API returns in a sample of a set or a multimap. */
const SAMPLE = 100;

/** @type {Map<string, (path: string) => View>} */
const VIEWS = new Map([
  ["map", mapView],
  ["value", valueView],
  ["long", counterView],
  ["election", (path) => [leaderView(path), participantView(path)]],
  ["topic", topicView],
  ["journal", journalView],
  ["group", (path) => [groupView(path), participantView(path)]],
  ["shards", shardsView],
  ["rate-limiter", limiterView],
  ["set", sampleView],
  ["multimap", sampleView],
  [
    "permissions",
    () => card("ACL rules", null, empty(message("Run `atomix permit list` to see the rules."))),
  ],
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
        ["Type", "folder"],
        ["Resources", count(node.count)],
        ["Size", bytes(node.bytes)],
      ]),
    );
  }
  const { kind, entries, stopped } = resource;
  const actions = [
    kind === "queue" && h("a", { href: href("tasks", { path }) }, "View tasks"),
    kind !== "permissions" && button("Delete", () => askToDelete(resource)),
  ];
  const sizes = facts([
    ["Type", paragraph(kind)],
    ["Entries", count(entries)],
    ["Size", bytes(resource.bytes)],
  ]);
  const warning = notice(
    "bad",
    message(
      "This resource is stopped because its code panicked. Deploy a fix to every server, then run `atomix resume`.",
    ),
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
      ["Contents", paragraph(`${kind} with ${counted(entries, "entry", "entries")}`)],
    ],
    consequence:
      "This permanently deletes the resource's data, and clients that have it open will get errors. Resources below this path are kept.",
    permission: "manage",
    verb: "Delete",
    run: async () => {
      // The list may be up to a minute old, so check that this is still the resource that the user saw. Allow
      // for some growth, because a resource that is in use keeps changing.
      const now = await findResource(path);
      if (now && (now.kind !== kind || now.entries > 2 * entries)) {
        const content = `${now.kind} with ${counted(now.entries, "entry", "entries")}`;
        throw Problem.notDone(
          `Nothing was deleted, because the resource changed to: ${content}. Check it, then try again.`,
        );
      }
      await call(at("cluster/resource", path), { method: "DELETE" });
      go({ path: null, key: null, after: null });
      return "Resource deleted.";
    },
  });
}

/**
 * Shows a map's entries. Every event, including `ready` and `gap`, reloads them, so they are never stale for
 * long.
 * @param {string} path
 */
function mapView(path) {
  const { page, buttons } = pages();
  const poll = useEntries(path, param("key"), page);
  const watched = useState(`entries ${path}`, { poll });
  watched.poll = poll;
  const stream = use(`map ${path}`, () => new Stream("maps", path, () => watched.poll.refresh()));
  /** @param {EntryPage} found */
  const entries = (found) => {
    const footer = buttons(found.entries, found.next);
    if (found.entries.length === 0)
      return [empty(param("key") ? "No keys match the filter." : "The map is empty."), footer];
    const rows = found.entries.map((entry) => ({
      key: entry.key,
      cells: [
        keyCell(entry.key),
        jsonCell(entry.value),
        entry.version,
        ttlButton(path, entry),
        entryActions(path, entry),
      ],
    }));
    return [table("entries", ["Key", "Value", "#Version", "#TTL", "!Actions"], rows), footer];
  };
  const add = button("Add entry", () => askToAdd(path));
  const filter = filterField("Filter by key or prefix", "key", { after: null });
  return liveCard("Entries", stream, [filter, add], loaded(poll, entries));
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
  const gap = badge("Some messages may be missing", "warn");
  const rows = (log.held ?? log.messages).map(({ key, time, json }) => ({
    key,
    cells: [clock(time), json ? jsonCell(json) : gap],
  }));
  const body =
    rows.length > 0
      ? table("messages", ["Received", "Message"], rows)
      : empty("New messages appear here as they are published.");
  return liveCard("Latest messages", stream, button("Pause", hold, { pressed: log.held !== null }), body);
}

/** @param {string} path */
function sampleView(path) {
  /** @type {Poll<{ elements: { key?: RawJson, value: RawJson }[] }>} */
  const poll = useRoute(at("cluster/sample", path), 2000, { raw: ["key", "value"] });
  const body = loaded(poll, ({ elements }) => {
    if (elements.length === 0) return empty("There are no elements.");
    const rows = elements.map(({ key, value }) => ({
      key: `${key} ${value}`,
      cells: key ? [keyCell(key), jsonCell(value)] : [keyCell(value)],
    }));
    const heads = elements[0]?.key ? ["Key", "Value"] : ["Element"];
    return [
      table("elements", heads, rows),
      rows.length === SAMPLE && h("footer", {}, `Showing the first ${SAMPLE}`),
    ];
  });
  return card("Elements", null, body);
}

/** @param {string} path */
function limiterView(path) {
  /** @type {Poll<{ keys: number, waiting: number }>} */
  const poll = useRoute(at("rate-limiters/status", path), 1000);
  const body = loaded(poll, ({ keys, waiting }) =>
    facts([
      ["Active keys", count(keys)],
      ["Waiting calls", count(waiting)],
    ]),
  );
  return card("Rate limiter", h("span.muted.small", {}, "Keys are stored as hashes"), body);
}

/** @param {string} path */
function participantView(path) {
  /** @type {Poll<ParticipantPage>} */
  const poll = useRoute("cluster/participants", 1000, { query: { at: path } });
  const body = loaded(poll, ({ participants }) =>
    participants.length > 0
      ? participantTable(participants, { hasPaths: false, hasClients: true })
      : empty("This resource has no holders or waiters."),
  );
  return card("Holders and waiters", null, body);
}
