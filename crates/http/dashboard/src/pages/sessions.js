// The page of sessions, and that of one session.

import { call } from "../data/api.js";
import { useManages } from "../data/cluster.js";
import { usePoll, useRoute } from "../data/poll.js";
import { h } from "../dom.js";
import { count, counted, duration, measure } from "../format.js";
import { useState } from "../live.js";
import {
  badge,
  button,
  card,
  empty,
  facts,
  filterField,
  firstRows,
  loaded,
  pageHead,
  table,
} from "../parts/blocks.js";
import {
  clientCell,
  clientFacts,
  isHttpCaller,
  participantTable,
  reported,
  verified,
} from "../parts/clients.js";
import { confirm } from "../parts/dialog.js";
import { href } from "../route.js";

/** @import { View } from "../dom.js" */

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
  const state = useState("order of sessions", { filter: "", isByRate: false });
  const wanted = state.filter.trim().toLowerCase();
  /** @param {Session} session */
  const fits = ({ session, client }) =>
    !wanted || [session, verified(client), reported(client)].join("\n").toLowerCase().includes(wanted);
  const heads = ["Session", "Client", "State", "#Requests/s", "#Commands", "#Age", "!Action"];
  const body = loaded(poll, (all) => {
    const rows = all.filter(fits);
    if (state.isByRate) rows.sort((a, b) => b.requests_per_second - a.requests_per_second);
    if (rows.length === 0) return empty("No session matches.");
    return firstRows("sessions", rows, (shown) => table("sessions", heads, shown.map(rowOf)));
  });
  const toggleOrder = () => {
    state.isByRate = !state.isByRate;
  };
  const limit = useManages() === false ? " of your name; all others need the right manage at /" : "";
  const summary = poll.data ? counted(poll.data.length, "open session") + limit : "\u00a0";
  const tools = [
    filterField("Filter by id or client", state),
    button("Busiest first", toggleOrder, { pressed: state.isByRate }),
  ];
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
  if (ending) return badge("ending", "warn");
  if (silence_ms === null) return badge("not connected", "warn");
  if (silence_ms > timeout_ms / 2) return badge(`silent for ${duration(silence_ms)}`, "warn");
  return own ? badge("this dashboard") : badge("connected", "good");
}

/** @param {Session} session */
function endButton({ session, client, timeout_ms, ending, own }) {
  if (ending || own) return null;
  const consequence = isHttpCaller(client)
    ? "The client uses HTTP, so it may keep working until it next renews its session. The session therefore " +
      "keeps its grants until their validity has passed. The client can open a new session."
    : `A connected client learns of the end at once. The session keeps its grants for ${duration(timeout_ms)}, ` +
      "because a client that is out of reach counts on them. A client that recovers opens a new session.";
  const ask = () =>
    confirm({
      title: `End session ${session}?`,
      subject: clientFacts(client),
      consequence,
      verb: "End session",
      run: async () => {
        await call("cluster/session", { method: "DELETE", query: { id: session } });
        return `Session ${session} is ending.`;
      },
    });
  const obstacle = useManages() === false && "Ending a session needs the right manage at /.";
  return button("End", ask, { obstacle, name: `End session ${session}` });
}

/**
 * @param {string} id
 * @returns {View}
 */
function details(id) {
  /** @type {import("../data/poll.js").Poll<{ summary: Session, participants: Participant[] }>} */
  const poll = useRoute("cluster/session", 1000, { query: { id } });
  const body = loaded(poll, ({ summary, participants }) => {
    const activity = facts([
      ["Age", duration(summary.age_ms, summary.age_is_lower_bound)],
      ["Timeout", duration(summary.timeout_ms)],
      ["Last heard", summary.silence_ms === null ? "–" : `${duration(summary.silence_ms)} ago`],
      ["Requests/s", measure(summary.requests_per_second)],
      ["Commands", count(summary.commands)],
    ]);
    const held =
      participants.length > 0
        ? participantTable(participants, { hasPaths: true, hasClients: false })
        : empty("Nothing.");
    return h(
      "div.stack",
      {},
      card("Client", [stateOf(summary), endButton(summary)], facts(clientFacts(summary.client)), activity),
      card("Holds, waits for and watches", null, held),
    );
  });
  const title = /^\d+$/.test(id) ? `Session ${id}` : "Session";
  return [pageHead(title, h("a", { href: href("sessions") }, "All sessions")), body];
}
