// Shows task errors, which often contain stack traces.

import { h } from "../dom.js";
import { counted } from "../format.js";
import { paragraph } from "./text.js";

const MAX_TRACE_CHARACTERS = 50_000;
// biome-ignore lint/suspicious/noControlCharactersInRegex: terminal color codes start with an escape character
const COLOR_CODES = /\u001b\[[\d;]*m/g;
/** Matches a frame rather than the "Traceback" heading, because a worker may keep only the end of a long trace. */
const PYTHON_FRAME = /^ {2}File ".*", line \d+/;

/** @param {string} raw */
const linesOf = (raw) => raw.replace(COLOR_CODES, "").trim().split(/\r?\n/);

/**
 * Returns the line of an error that says what went wrong. Python prints the exception after the stack trace,
 * whereas other languages start with it.
 * @param {string} raw
 */
export function errorSummary(raw) {
  const lines = linesOf(raw);
  const lastFrame = lines.findLastIndex((line) => PYTHON_FRAME.test(line));
  return lines.slice(lastFrame + 1).find((line) => /^\S/.test(line)) ?? lines[0] ?? "";
}

/**
 * Shows an error's message, with the stack trace folded below it.
 * @param {string} raw
 * @returns {import("../dom.js").View}
 */
export function errorText(raw) {
  const lines = linesOf(raw);
  return [
    paragraph(errorSummary(raw), "mono"),
    lines.length > 1 &&
      h(
        "details",
        {},
        h("summary.muted.small", {}, `Full error (${counted(lines.length, "line")})`),
        h("pre.trace", { tabindex: 0 }, paragraph(lines.join("\n"), "", MAX_TRACE_CHARACTERS)),
      ),
  ];
}
