// The Sessions page, which shows either the list of sessions or the details of one session.

import { call } from "../data/api.js";
import { useManages } from "../data/cluster.js";
import { usePoll, useRoute } from "../data/poll.js";
import { h } from "../dom.js";
import { count, counted, duration, measure } from "../format.js";
import {
  badge,
  button,
  card,
  empty,
  facts,
  filterField,
  firstRows,
  loaded,
  orderButton,
  pageHead,
  table,
} from "../parts/blocks.js";
import {
  clientCell,
  clientFacts,
  isGateway,
  isHttpCaller,
  participantTable,
  reported,
  verified,
} from "../parts/clients.js";
import { confirm } from "../parts/dialog.js";
import { paragraph, visible } from "../parts/text.js";
import { href, param } from "../route.js";

/** @import { View } from "../dom.js" */

/** The most resources that a dialog lists by name. */
const NAMED = 5;

/**
 * @param {URLSearchParams} params
 * @returns {View}
 */
export function sessions(params) {
  const id = params.get("id");
  return id ? details(id) : list();
}

/** @param {AbortSignal} signal */
async function loadAll(signal) {
  /** @type {Session[]} */
  const all = [];
  let page = 0;
  do {
    const answer = await call("cluster/sessions", { query: { page, limit: 10_000 }, signal });
    all.push(...answer.sessions);
    page = answer.next;
  } while (page);
  return all;
}

/** @returns {View} */
function list() {
  const poll = usePoll("sessions", 2000, loadAll);
  const wanted = param("filter").trim().toLowerCase();
  /** @param {Session} session */
  const fits = ({ session, client }) =>
    !wanted || [session, verified(client), reported(client)].join("\n").toLowerCase().includes(wanted);
  const heads = ["Session", "Client", "State", "#Requests/s", "#Writes", "#Age", "!Action"];
  const body = loaded(poll, (all) => {
    const rows = all.filter(fits);
    if (param("order") === "rate") rows.sort((a, b) => b.requests_per_second - a.requests_per_second);
    if (rows.length === 0) return empty("No sessions match the filter.");
    return firstRows(rows, (shown) => table("sessions", heads, shown.map(rowOf)));
  });
  const limit =
    useManages() === false ? " under your name. You need the manage permission at / to see the others." : "";
  const summary = poll.data ? counted(poll.data.length, "open session") + limit : "\u00a0";
  const tools = [filterField("Filter by ID or client"), orderButton("Busiest first", "rate")];
  return [pageHead("Sessions", summary, tools), h("section.card", { key: "list" }, body)];
}

/** @param {Session} session */
function rowOf(session) {
  const cells = [
    h("a", { href: href("sessions", { id: String(session.session) }) }, session.session),
    clientCell(session.client),
    stateOf(session),
    measure(session.requests_per_second),
    count(session.commands),
    duration(session.age_ms, session.age_is_lower_bound),
    endButton(session),
  ];
  return { key: session.session, cells };
}

/** @param {Session} session */
function stateOf({ ending, own, silence_ms, timeout_ms }) {
  if (ending) return badge("closing", "warn");
  if (silence_ms === null) return badge("disconnected", "warn");
  if (silence_ms > timeout_ms / 2) return badge(`unresponsive for ${duration(silence_ms)}`, "warn");
  return own ? badge("this dashboard") : badge("connected", "good");
}

/**
 * @param {Client} client
 * @param {number} timeout_ms
 */
function consequenceOfClosing(client, timeout_ms) {
  if (isGateway(client)) {
    return (
      "This session belongs to a gateway, and only carries the requests of HTTP clients. Closing it doesn't stop " +
      "those clients or release their locks, because the gateway opens a new session."
    );
  }
  return isHttpCaller(client)
    ? "The client uses HTTP, so it may keep working until it next renews its session. Its locks and other " +
        "resources are therefore released only when their validity period ends. The client can open a new session."
    : `A connected client is notified immediately. Its locks and other resources are released after ${duration(timeout_ms)}, ` +
        "because an unreachable client may still be using them. A client with session recovery opens a new session.";
}

/**
 * @param {string} id
 * @returns {import("../data/poll.js").Poll<{ summary: Session, participants: Participant[] }>}
 */
function useSession(id) {
  return useRoute("cluster/session", 1000, { query: { id } });
}

/** @param {number} session */
function holdings(session) {
  const { data, error } = useSession(String(session));
  if (!data) return error ? "Unknown" : "Loading…";
  const held = data.participants.filter(({ role }) => role === "holder");
  const names = [...new Set(held.map(({ kind, path }) => visible(`${path} (${kind})`)))];
  const more = names.length > NAMED ? [`and ${count(names.length - NAMED)} more`] : [];
  return paragraph([...names.slice(0, NAMED), ...more].join("\n") || "Nothing");
}

/** @param {Session} session */
function endButton({ session, client, timeout_ms, ending, own }) {
  if (ending || own) return null;
  const ask = () =>
    confirm({
      title: `Close session ${session}?`,
      subject: [...clientFacts(client), ["Holds", () => holdings(session)]],
      consequence: consequenceOfClosing(client, timeout_ms),
      verb: "Close session",
      dismissal: "Keep session",
      run: async () => {
        await call("cluster/session", { method: "DELETE", query: { id: session } });
        return `Closing session ${session}.`;
      },
    });
  const obstacle = useManages() === false && "You need the manage permission at / to close a session.";
  return button("Close session", ask, { obstacle, name: `Close session ${session}` });
}

/**
 * @param {string} id
 * @returns {View}
 */
function details(id) {
  const body = loaded(useSession(id), ({ summary, participants }) => {
    const activity = facts([
      ["Age", duration(summary.age_ms, summary.age_is_lower_bound)],
      ["Timeout", duration(summary.timeout_ms)],
      ["Last contact", summary.silence_ms === null ? "–" : `${duration(summary.silence_ms)} ago`],
      ["Requests/s", measure(summary.requests_per_second)],
      ["Writes", count(summary.commands)],
    ]);
    const held =
      participants.length > 0
        ? participantTable(participants, { hasPaths: true, hasClients: false })
        : empty("This session isn't holding, waiting for or watching anything.");
    return h(
      "div.stack",
      {},
      card("Client", [stateOf(summary), endButton(summary)], facts(clientFacts(summary.client)), activity),
      card("Resources in use", null, held),
    );
  });
  const title = /^\d+$/.test(id) ? `Session ${id}` : "Session";
  return [pageHead(title, h("a", { href: href("sessions") }, "All sessions")), body];
}
