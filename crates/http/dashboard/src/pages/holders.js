// The Holders page, which lists the holders and waiters of all resources in the selected folder.

import { kindMatcher } from "../data/kinds.js";
import { useRoute } from "../data/poll.js";
import { h } from "../dom.js";
import { count, counted } from "../format.js";
import { empty, filterField, loaded, notice, pageHead } from "../parts/blocks.js";
import { participantTable, reported, verified } from "../parts/clients.js";
import { NAME_A_FOLDER, scopeField, scopeNotice } from "../parts/scope.js";
import { folder, param } from "../route.js";

const MAX_ROWS = 5000;

/** @returns {import("../dom.js").View} */
export function holders() {
  /** @type {import("../data/poll.js").Poll<ParticipantPage>} */
  const poll = useRoute("cluster/participants", 1000, { query: { under: folder(), limit: MAX_ROWS } });
  const wanted = param("filter").trim().toLowerCase();
  const isWantedKind = kindMatcher(wanted);
  /** @param {Participant} participant */
  const fits = ({ path, kind, session, client }) =>
    !wanted ||
    isWantedKind(kind) ||
    [path, kind, session, verified(client), reported(client)].join("\n").toLowerCase().includes(wanted);
  /** @param {ParticipantPage} page */
  const list = ({ participants, total }) => {
    const rows = participants.filter(fits);
    return [
      total > participants.length &&
        notice(
          "plain",
          `Showing the first ${count(MAX_ROWS)} of ${count(total)}. Enter a folder to narrow the list.`,
        ),
      rows.length > 0
        ? participantTable(rows, { hasPaths: true, hasClients: true })
        : empty(
            total > 0 ? "Nothing matches the filter." : "No clients are holding or waiting for anything.",
          ),
    ];
  };
  /** @param {string} role */
  const having = (role) =>
    counted(poll.data?.participants.filter((row) => row.role === role).length ?? 0, role);
  const summary = poll.data ? `${having("holder")} · ${having("waiter")}` : "\u00a0";
  return [
    pageHead("Holders and waiters", summary, scopeField(), filterField("Filter by path or client")),
    scopeNotice(),
    h("section.card", {}, loaded(poll, list, NAME_A_FOLDER)),
  ];
}
