// Shows a journal's retention, its named readers and its latest items.

import { at } from "../data/api.js";
import { useRoute } from "../data/poll.js";
import { h } from "../dom.js";
import { bytes, count, counted, duration } from "../format.js";
import { useState } from "../live.js";
import { badge, button, card, empty, facts, firstRows, loaded, table } from "../parts/blocks.js";
import { jsonCell, text } from "../parts/text.js";
import { moment } from "../parts/time.js";

/** @import { View } from "../dom.js" */
/** @import { Poll } from "../data/poll.js" */

const LATEST = 50;

/**
 * @param {string} path
 * @returns {View}
 */
export function journalView(path) {
  /** @type {Poll<JournalStatus>} */
  const poll = useRoute(at("journals/status", path), 1000);
  return [
    card("Retention", null, loaded(poll, retention)),
    card("Named readers", null, loaded(poll, readers)),
    latestItems(path),
  ];
}

/** @param {JournalStatus} status */
function retention({ retention: { max_age_ms, max_bytes, when_full }, items, bytes: used }) {
  const share = Math.min(1, used / max_bytes);
  const rejects = when_full === "reject";
  // Being full is normal for a journal that drops its oldest items.
  const tone = rejects && share > 0.9 ? "warn" : "plain";
  return [
    facts([
      ["Maximum age", duration(max_age_ms)],
      ["Maximum size", bytes(max_bytes)],
      ["When full", rejects ? "Rejects new items" : "Drops the oldest items"],
      ["Stored", `${counted(items, "item")} · ${bytes(used)}`],
    ]),
    h("div.padded", {}, h("div.meter", { "data-tone": tone, "--share": share.toFixed(3) })),
  ];
}

/** @param {JournalStatus} status */
function readers({ readers }) {
  if (readers.length === 0) return empty("The journal has no named readers.");
  /** @param {JournalReader} reader */
  const row = ({ name, position, lag, lag_ms, has_missed }) => ({
    key: name,
    cells: [
      text(name, "mono"),
      has_missed
        ? badge("missed dropped items", "bad")
        : lag > 0
          ? badge("behind")
          : badge("caught up", "good"),
      count(lag),
      duration(lag > 0 ? lag_ms : null),
      position,
    ],
  });
  const heads = ["Reader", "State", "#Lag in items", "#Lag in time", "#Position"];
  const urgentFirst = readers.toSorted((a, b) => Number(b.has_missed) - Number(a.has_missed));
  return firstRows(urgentFirst, (shown) => table("readers", heads, shown.map(row)));
}

/** @param {string} path */
function latestItems(path) {
  /** @type {Poll<{ items: JournalItem[] }>} */
  const poll = useRoute(at("journals/latest", path), 1000, { query: { limit: LATEST }, raw: ["value"] });
  const latest = { items: poll.data?.items ?? [], readAt: poll.readAt };
  const pause = useState(`paused ${path}`, { held: /** @type {typeof latest | null} */ (null) });
  const hold = () => {
    pause.held = pause.held ? null : latest;
  };
  const { items, readAt } = pause.held ?? latest;
  const rows = items.toReversed().map(({ position, age_ms, value }) => ({
    key: position,
    cells: [position, moment(`item ${position}`, readAt - age_ms), jsonCell(value)],
  }));
  const body = () =>
    rows.length > 0 ? table("items", ["Position", "Appended", "Item"], rows) : empty("The journal is empty.");
  return card("Latest items", button("Pause", hold, { pressed: pause.held !== null }), loaded(poll, body));
}
