// Shows clients, holders and waiters, and lets an operator revoke what a client holds.

import { at, call } from "../data/api.js";
import { h } from "../dom.js";
import { counted, duration } from "../format.js";
import { href } from "../route.js";
import { badge, button, firstRows, table } from "./blocks.js";
import { confirm } from "./dialog.js";
import { paragraph, text, visible } from "./text.js";

/** @import { View } from "../dom.js" */

/** The most grants that a dialog lists by name. */
const NAMED = 10;
/** What an operator can revoke, by resource type. */
const REVOCABLE = new Map([
  ["lock", "lock"],
  ["election", "leadership"],
  ["semaphore", "permit"],
  ["shards", "shard"],
]);
/** @type {Record<string, [string, string]>} */
const ROLES = { holder: ["holding", "accent"], waiter: ["waiting", "plain"], watcher: ["watching", "plain"] };

/**
 * Returns the client's name and address, which the cluster verified.
 * @param {Client} client
 */
export function verified({ name, address }) {
  return `${name ?? "anonymous"}${address ? ` at ${address}` : ""}`;
}

/**
 * Returns the details that a client reports about itself, which aren't verified.
 * @param {Client} client
 */
export function reported({ reported }) {
  const { label, program, host, pid } = reported ?? {};
  return [program, host, pid && `pid ${pid}`, label].filter(Boolean).join(" · ");
}

/**
 * @param {Client} client
 * @returns {View}
 */
export function clientCell(client) {
  const own = reported(client);
  return [text(verified(client)), own && text(own, "muted small")];
}

/**
 * @param {Client} client
 * @returns {[string, View][]}
 */
export function clientFacts(client) {
  return [
    ["Client", paragraph(verified(client))],
    ["Self-reported", paragraph(visible(reported(client)) || "Nothing")],
  ];
}

/**
 * Returns whether a gateway opened the session on behalf of an HTTP client. Native clients report a version.
 * @param {Client} client
 */
export function isHttpCaller({ reported }) {
  return !reported?.version && /^HTTP($|: | from )/.test(String(reported?.label));
}

/**
 * Returns whether the session is a gateway's own, which only carries the requests of HTTP clients.
 * @param {Client} client
 */
export function isGateway({ reported }) {
  return !reported?.version && /^HTTP (gateway|dashboard)/.test(String(reported?.label));
}

/** @param {Participant} participant */
function isRevocable({ role, kind, token, revoked }) {
  return role === "holder" && REVOCABLE.has(kind) && token !== null && !revoked;
}

/**
 * @param {Participant} grant
 * @param {Participant[]} participants
 */
function askToRevoke(grant, participants) {
  const { path, kind, detail, token, session, client } = grant;
  const noun = REVOCABLE.get(kind) ?? kind;
  // The cluster revokes all of the session's grants at this path, up to the given fencing token. Shards are
  // the exception.
  const isShard = kind === "shards";
  /** @param {Participant} other */
  const isIncluded = (other) =>
    !isShard && other.path === path && other.session === session && (other.token ?? Infinity) <= (token ?? 0);
  const others = participants.filter((other) => other !== grant && isRevocable(other) && isIncluded(other));
  const names = others.slice(0, NAMED).map((other) => visible(other.detail));
  if (others.length > NAMED) names.push(`and ${others.length - NAMED} more`);
  /** @type {[string, View][]} */
  const alsoRevoked = others.length > 0 ? [["Also revoked", paragraph(names.join("\n"))]] : [];
  const more = others.length > 0 ? ` and ${counted(others.length, "other")}` : "";
  const handover = isHttpCaller(client)
    ? "The holder uses HTTP, so it may keep working until it next renews its session. The next client can " +
      `acquire the ${noun} once the holder releases it or its validity period ends.`
    : `A connected holder is notified immediately. The next client can acquire the ${noun} once the holder ` +
      "releases it. If the holder doesn't, the cluster closes its session.";
  const extent = isShard
    ? "The member keeps its other shards, unless an upgrade from 0.2.0 is unfinished."
    : "The holder also loses anything that it acquired earlier from this resource.";
  confirm({
    title: `Revoke this ${noun}${more}?`,
    subject: [
      ["Resource", paragraph(visible(path), "mono")],
      ["Holds", paragraph(`${visible(detail)}, with fencing token ${token}`)],
      ...alsoRevoked,
      ["Session", session],
      ...clientFacts(client),
    ],
    consequence: `${handover} ${extent}`,
    permission: "manage",
    verb: "Revoke",
    run: async () => {
      await call(at("cluster/revoke", path), { method: "POST", query: { token, session } });
      return `Revoked the ${noun}${more} of session ${session}.`;
    },
  });
}

/**
 * @param {Participant[]} participants
 * @param {{ hasPaths: boolean, hasClients: boolean }} columns
 */
export function participantTable(participants, { hasPaths, hasClients }) {
  /** @type {(participant: Participant, index: number, all: Participant[]) => Parameters<typeof table>[2][0]} */
  const row = (participant, index, all) => {
    const { path, kind, role, detail, revoked, session, client } = participant;
    const token = participant.token_text ?? participant.token;
    const [verb, tone] = ROLES[role] ?? ["using", "plain"];
    const continues = hasPaths && hasClients && all[index - 1]?.path === path;
    const link = h("a", { href: href("resources", { path }) }, text(path, "mono"));
    const name = `Revoke the ${REVOCABLE.get(kind)} of session ${session} at ${visible(path)}`;
    const cells = [
      hasPaths && [!continues && [link, text(kind, "muted small")]],
      [
        h(
          "div.beside",
          {},
          revoked
            ? badge("revoked", "warn")
            : badge(role === "waiter" && detail ? "waiting for" : verb, tone),
          text(detail),
        ),
      ],
      hasClients && [clientCell(client)],
      hasClients && [h("a", { href: href("sessions", { id: String(session) }) }, session)],
      [token ?? "–"],
      [duration(participant.duration_ms, participant.duration_is_lower_bound)],
      [isRevocable(participant) && button("Revoke", () => askToRevoke(participant, participants), { name })],
    ];
    const key = JSON.stringify([path, role, session, token, detail]);
    return { key, cells: cells.filter(Boolean), class: continues && "continues" };
  };
  const heads = [
    hasPaths && "Resource",
    "State",
    hasClients && "Client",
    hasClients && "#Session",
    "#Fencing token",
    "#Duration",
    "!Action",
  ];
  const shown = heads.filter((head) => head !== false);
  return firstRows(participants, (rows) => table("participants", shown, rows.map(row)));
}
