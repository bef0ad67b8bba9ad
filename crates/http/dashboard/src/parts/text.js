// Displays untrusted text safely, so that it can't reorder the surrounding text, hide characters or take up
// unlimited space.

import { indented, stringIn } from "../data/json.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { redraw, useState } from "../live.js";

/**
 * Matches control, bidirectional and zero-width characters, except the two joiners that some scripts need.
 */
const INVISIBLE = /(?![\u200c\u200d])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/**
 * Escapes the invisible characters in a string, and truncates it after `most` characters.
 * @param {string} raw
 */
export function visible(raw, most = 600) {
  /** @param {string} character */
  const spell = (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`;
  const rest = raw.length > most ? `… (${count(raw.length - most)} more characters)` : "";
  return raw.slice(0, most).replace(INVISIBLE, spell) + rest;
}

/**
 * Shows text that wraps instead of being clipped, because paths and host names often differ only at the end.
 * @param {string} raw
 */
export function text(raw, classes = "") {
  return h("bdi.wrapped", { class: classes, dir: "ltr" }, visible(raw));
}

/**
 * Shows text on a single line, with a tooltip in case it doesn't fit.
 * @param {string} raw
 */
export function line(raw, classes = "") {
  const shown = visible(raw);
  return h("bdi.line", { class: classes, title: shown, dir: "ltr" }, shown);
}

/**
 * Shows text that wraps, and preserves its line breaks and tabs.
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
 * Shows indented JSON, or the plain text of a string that has several lines. Long text is cut short until
 * the user asks for all of it.
 * @param {RawJson} json
 */
export function jsonBlock(json) {
  const most = 20_000;
  /** @param {import("../dom.js").View} content */
  const block = (content) => h("pre.json", { tabindex: 0 }, content);
  const string = stringIn(json);
  const lines = string?.includes("\n") ? string : undefined;
  const whole = () => paragraph(lines ?? indented(json), "", Infinity);
  if (json.length <= most) return block(whole());
  // Keep the formatted text, because formatting a megabyte for every redraw would slow down the page.
  const kept = useState(`whole ${json.length} ${json.slice(0, 1000)}`, { json: "", text: paragraph("") });
  const onclick = () => {
    Object.assign(kept, { json, text: whole() });
    redraw();
  };
  if (kept.json === json) return [block(kept.text)];
  return [
    block(paragraph(lines ?? json, "", most)),
    h("button", { type: "button", "data-tone": "link", onclick }, "Show all"),
  ];
}

/**
 * Shows JSON in a table cell. JSON longer than `most` characters is collapsed to one line that can be
 * expanded.
 * @param {RawJson} json
 */
export function jsonCell(json, most = 32) {
  if (json.length <= most) return paragraph(json, "mono");
  return h("details.cell", {}, h("summary", {}, line(json, "mono")), jsonBlock(json));
}

/**
 * Shows a key in a table cell. Keys tell the rows apart, so they can be longer than values before they
 * collapse.
 * @param {RawJson} json
 */
export function keyCell(json) {
  return jsonCell(json, 128);
}

/**
 * Shows a message from the servers, and formats the parts in backticks as code.
 * @param {string} raw
 */
export function message(raw) {
  return visible(raw, 2000)
    .split("`")
    .map((part, index) => (index % 2 ? h("code", {}, part) : part));
}
