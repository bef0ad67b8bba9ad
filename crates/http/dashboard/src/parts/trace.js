// Shows task errors, which often contain stack traces.

import { h } from "../dom.js";
import { counted } from "../format.js";
import { paragraph } from "./text.js";

const MAX_TRACE_CHARACTERS = 50_000;
// biome-ignore lint/suspicious/noControlCharactersInRegex: terminal color codes start with an escape character
const COLOR_CODES = /\u001b\[[\d;]*m/g;
const PYTHON_TRACE = /^(\+ Exception Group )?Traceback \(/;
/** Matches a frame rather than the "Traceback" heading, because a worker may keep only the end of a long trace. */
const PYTHON_FRAME = /^ {2}File ".*", line \d+/;
/** Matches the line that ends the traceback of a Python exception group, before those of its members. */
const PYTHON_GROUP = /^ {2}\| (\S*ExceptionGroup: .*)/;
/** Matches a frame in the traces of Java, JavaScript, .NET and Ruby, and in a Rust backtrace. */
const FRAME = /^\s+(at|from) \S/;
/** Matches the line that precedes the message of a Rust panic. */
const RUST_PANIC = /panicked at .*:\d+:\d+:$/;
/** Matches the message of a crash in Go or PHP. */
const CRASH = /^(panic|(PHP )?fatal error): /i;
const EXCEPTION = /^\S.*(Error|Exception)\b|^(Error|Exception)\b/;
const COMPLAINT = /\b(error|fatal|failed|cannot)\b/i;
/** Matches the start of a failed command's error, which continues with the end of the command's output. */
const EXIT = /^exit code \d+( \(\w+\))?: /;

/** @param {string} raw */
const linesOf = (raw) => raw.replace(COLOR_CODES, "").trim().split(/\r?\n/);

/**
 * Returns the line of an error that says what went wrong. That is the first line of a handler's message. In a
 * command's output, log lines can come before it, and each language puts it in a different place.
 * @param {string} raw
 */
export function errorSummary(raw) {
  const whole = linesOf(raw);
  const first = whole[0] ?? "";
  if (![EXIT, RUST_PANIC, PYTHON_TRACE].some((start) => start.test(first))) return first;
  const lines = whole.map((line, index) => (index === 0 ? line.replace(EXIT, "") : line));
  /** @param {string} line */
  const isUnindented = (line) => /^\S/.test(line);
  /** @type {(place: number) => string | undefined} */
  const after = (place) => (place < 0 ? undefined : lines.slice(place + 1).find(isUnindented));
  const beforeTrace = lines.slice(
    0,
    Math.max(
      0,
      lines.findIndex((line) => FRAME.test(line)),
    ),
  );
  const output = first === lines[0] ? [] : lines;
  const found =
    lines.map((line) => PYTHON_GROUP.exec(line)?.[1]).findLast(Boolean) ??
    after(lines.findLastIndex((line) => PYTHON_FRAME.test(line))) ??
    after(lines.findIndex((line) => RUST_PANIC.test(line))) ??
    lines.find((line) => CRASH.test(line)) ??
    beforeTrace.findLast((line) => EXCEPTION.test(line)) ??
    output.findLast((line) => COMPLAINT.test(line)) ??
    output.findLast(isUnindented);
  return found === undefined || found === lines[0] ? first : found;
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
