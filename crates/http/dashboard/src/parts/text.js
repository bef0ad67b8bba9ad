// Shows users' text. It can't reorder the text around it, hide characters, or grow without bound.

import { indented, stringIn } from "../data/json.js";
import { h } from "../dom.js";
import { count } from "../format.js";

/** Control characters, and those that change the direction or have no width. Joiners of scripts stay. */
const INVISIBLE = /(?![\u200c\u200d])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/**
 * Returns a text with escapes for its invisible characters, cut after `most` characters.
 * @param {string} raw
 */
export function visible(raw, most = 600) {
  /** @param {string} character */
  const spell = (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`;
  const rest = raw.length > most ? `… (${count(raw.length - most)} more characters)` : "";
  return raw.slice(0, most).replace(INVISIBLE, spell) + rest;
}

/**
 * Returns a text that wraps. Paths and host names often differ only at their ends, so those must be in sight.
 * @param {string} raw
 */
export function text(raw, classes = "") {
  return h("bdi.wrapped", { class: classes, dir: "ltr" }, visible(raw));
}

/**
 * Returns a text on one line. Its tooltip has the part that does not fit.
 * @param {string} raw
 */
export function line(raw, classes = "") {
  const shown = visible(raw);
  return h("bdi.line", { class: classes, title: shown, dir: "ltr" }, shown);
}

/**
 * Returns a text that wraps, and keeps its line breaks and tabs.
 * @param {string} raw
 */
export function paragraph(raw, classes = "", most = 2000) {
  const lines = raw
    .slice(0, most)
    .split(/\r?\n/)
    .map((line) => line.replace(/[^\t]+/g, (part) => visible(part, most)));
  return h("bdi.wrapped", { class: classes, dir: "ltr" }, lines.join("\n") + visible(raw.slice(most), 0));
}

/**
 * Shows indented JSON, or the plain text of a string that has several lines.
 * @param {RawJson} json
 */
export function jsonBlock(json) {
  const most = 20_000;
  const string = stringIn(json);
  const shown = string?.includes("\n") ? string : json.length > most ? json : indented(json);
  return h("pre.json", { tabindex: 0 }, paragraph(shown, "", most));
}

/**
 * Returns JSON for a table. Above `most` characters, it takes one line and opens on demand.
 * @param {RawJson} json
 */
export function jsonCell(json, most = 32) {
  if (json.length <= most) return paragraph(json, "mono");
  return h("details.cell", {}, h("summary", {}, line(json, "mono")), jsonBlock(json));
}

/**
 * Returns a key. It is shown whole up to a greater length than a value, because it tells the rows apart.
 * @param {RawJson} json
 */
export function keyCell(json) {
  return jsonCell(json, 128);
}

/**
 * Returns a message of the servers, with its `code` marked.
 * @param {string} raw
 */
export function message(raw) {
  return visible(raw, 2000)
    .split("`")
    .map((part, index) => (index % 2 ? h("code", {}, part) : part));
}
