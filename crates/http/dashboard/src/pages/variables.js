// Shows the live content of values, counters and elections.

import { at, Problem, send } from "../data/api.js";
import { parse } from "../data/json.js";
import { Stream } from "../data/stream.js";
import { h } from "../dom.js";
import { use, useState } from "../live.js";
import { button, empty, facts, liveCard, loading } from "../parts/blocks.js";
import { confirm, explain, report } from "../parts/dialog.js";
import { Editor, editExisting } from "../parts/editor.js";
import { jsonBlock, paragraph, visible } from "../parts/text.js";
import { href } from "../route.js";
import { changedMeanwhile, EDIT_ADVICE, writeIf } from "./writes.js";

/** @import { View } from "../dom.js" */

/**
 * Follows a resource whose events each contain its whole state, so that a gap loses nothing. `json` is
 * `undefined` until the first event arrives, and `null` while a value is unset.
 * @param {string} noun
 * @param {string} path
 */
function useLatest(noun, path) {
  const held = useState(`state ${noun} ${path}`, {
    json: /** @type {RawJson | null | undefined} */ (undefined),
  });
  /** @type {(name: string, data: RawJson) => void} */
  const listener = (name, data) => {
    if (name === "value" || name === "leader") held.json = data;
    if (name === "none") held.json = null;
  };
  return { stream: use(`${noun} ${path}`, () => new Stream(noun, path, listener)), json: held.json };
}

/** @param {RawJson | null | undefined} json */
function shown(json) {
  if (json) return h("div.padded", {}, jsonBlock(json));
  return json === null ? empty("No value is set.") : loading();
}

/** @param {string} path */
export function valueView(path) {
  const { stream, json } = useLatest("values", path);
  const edit = json ? button("Edit", () => askToEdit(path), { name: "Edit value" }) : null;
  return liveCard(
    "Value",
    stream,
    json === null ? button("Set value", () => askToSet(path)) : edit,
    shown(json),
  );
}

/** @param {string} path */
export function counterView(path) {
  const { stream, json } = useLatest("numbers", path);
  const edit = json && button("Edit", () => askToEditCounter(path, json), { name: "Edit counter" });
  return liveCard("Value", stream, edit, shown(json));
}

/** @param {string} path */
export function leaderView(path) {
  const { stream, json } = useLatest("elections", path);
  /** @type {Record<"session" | "token" | "data", RawJson> | null} */
  const leader = json ? parse(json, ["session", "token", "data"]) : null;
  if (!leader)
    return liveCard("Elected leader", stream, null, json ? empty("No leader is elected.") : loading());
  const { session, token, data } = leader;
  return liveCard("Elected leader", stream, null, [
    facts([
      ["Session", h("a", { href: href("sessions", { id: session }) }, session)],
      ["Epoch", token],
      ...(data === "null" ? [/** @type {[string, View]} */ (["Data", "None"])] : []),
    ]),
    data !== "null" && shown(data),
  ]);
}

/**
 * Opens the edit dialog. Events don't include a version, so this first reads the value again with its
 * version.
 * @param {string} path
 */
async function askToEdit(path) {
  const place = location.hash;
  try {
    const response = await send(at("values/value", path), {});
    const version = /\d+/.exec(response.headers.get("etag") ?? "")?.[0];
    if (!version)
      throw Problem.notDone("the value can't be edited safely, because a proxy removed its ETag header");
    const { form, doubts, request } = editExisting((await response.text()).trim());
    if (location.hash !== place) return;
    confirm({
      title: "Edit value",
      subject: [
        ["Resource", paragraph(visible(path), "mono")],
        ["Version", version],
      ],
      form,
      doubts,
      consequence: EDIT_ADVICE,
      verb: "Save",
      tone: "primary",
      run: async (writer) => {
        const { body, query } = request();
        await writeIf(
          writer,
          "values/value",
          path,
          { method: "PUT", query: { ...query, keep_ttl: "true" }, body, version },
          changedMeanwhile("value"),
        );
        return "Value saved.";
      },
    });
  } catch (error) {
    report(explain(Problem.from(error)));
  }
}

/** @param {string} path */
function askToSet(path) {
  const editor = new Editor("Value", 10);
  confirm({
    title: "Set value",
    subject: [["Resource", paragraph(visible(path), "mono")]],
    form: () => editor.view(true),
    consequence: "Applications see the new value immediately, so use the type that they expect.",
    verb: "Save",
    tone: "primary",
    run: async (writer) => {
      const options = { method: "PUT", body: editor.json(), version: null };
      await writeIf(writer, "values/value", path, options, changedMeanwhile("value"));
      return "Value saved.";
    },
  });
}

/**
 * @param {string} path
 * @param {RawJson} current
 */
function askToEditCounter(path, current) {
  const editor = new Editor("Value", 1);
  editor.load(current);
  confirm({
    title: "Edit counter",
    subject: [
      ["Counter", paragraph(visible(path), "mono")],
      ["Current value", paragraph(current, "mono")],
    ],
    form: () => editor.view(false),
    consequence: "If applications take IDs from this counter, lowering it makes them reuse those IDs.",
    verb: "Save",
    tone: "primary",
    run: async (writer) => {
      const body = editor.text.trim();
      if (!/^-?(0|[1-9]\d*)$/.test(body)) throw Problem.notDone("the value of a counter must be an integer");
      const options = { method: "PUT", query: { if_equals: current }, body };
      await writeIf(writer, "numbers/value", path, options, changedMeanwhile("counter"));
      return "Counter saved.";
    },
  });
}
