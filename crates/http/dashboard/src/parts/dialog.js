// Asks the user to confirm an action, and then reports the result.

import { Problem } from "../data/api.js";
import { useClusterName, useHasNoLeader, useManages } from "../data/cluster.js";
import { refreshAll } from "../data/poll.js";
import { Writer } from "../data/writer.js";
import { h } from "../dom.js";
import { sentence } from "../format.js";
import { redraw } from "../live.js";
import { button, facts, NO_LEADER, notice } from "./blocks.js";
import { message, text } from "./text.js";

/** @import { View } from "../dom.js" */

/**
 * A confirmation dialog. It captures the values that the operator saw, so that a later page update can't
 * change what the action applies to.
 * @typedef {object} Question
 * @property {string} title
 * @property {[string, View | (() => View)][]} subject a function shows something that is still loading
 * @property {() => View} [form] the fields that the user fills in
 * @property {string} consequence
 * @property {string} [permission] what the user needs at the resource's path, which is `write` by default
 * @property {string} verb
 * @property {string} [dismissal] the label of the button that closes the dialog, if "Cancel" would be ambiguous
 * @property {string} [tone] the color of the button, which is `danger` by default
 * @property {() => string[]} [doubts] what looks wrong in the form, which the user must accept before `run`
 * @property {(writer: Writer) => Promise<string>} run performs the action, and returns the success message
 */

const REPORT_MS = 8000;
/** The most doubts that a dialog spells out. */
const LISTED = 6;

/** @typedef {{ question: Question, writer: Writer, isRunning: boolean, doubts: string[], error?: Problem }} Asked */

/** @type {Asked | undefined} */
let open;
let lastReport = { text: "", until: 0 };

/** @param {Question} question */
export function confirm(question) {
  open = { question, writer: new Writer(), isRunning: false, doubts: [] };
  redraw();
}

/**
 * Shows a status message for a few seconds.
 * @param {string} text
 */
export function report(text) {
  lastReport = { text, until: performance.now() + REPORT_MS };
  redraw();
}

/** @param {Problem} problem */
export function explain(problem) {
  const advice = problem.isSafeToRepeat ? "but you can safely try again" : "so check before you try again";
  const doubt = problem.effect === "unknown" ? ` The change may still have taken effect, ${advice}.` : "";
  return sentence(problem.message) + doubt;
}

/**
 * @param {Asked} asked
 * @param {string[]} accepted the doubts that the user has seen and accepted
 */
async function run(asked, accepted) {
  const { question, writer } = asked;
  if (asked.isRunning) return;
  asked.isRunning = true;
  asked.error = undefined;
  asked.doubts = [];
  redraw();
  try {
    const doubts = question.doubts?.() ?? [];
    if (doubts.length > 0 && doubts.join("\n") !== accepted.join("\n")) {
      asked.doubts = doubts;
      return;
    }
    const result = await question.run(writer);
    report(writer.wasApplied ? `Your earlier attempt had already taken effect. ${result}` : result);
    if (open === asked) closeDialog();
  } catch (error) {
    asked.error = Problem.from(error);
    writer.isInDoubt ||= asked.error.effect === "unknown";
    if (open !== asked) report(explain(asked.error));
  } finally {
    asked.isRunning = false;
    refreshAll();
    redraw();
  }
}

/**
 * Asks the user about the form's doubts. Only its own button accepts them, so that a double click or a second
 * Enter can't.
 * @param {Asked} asked
 */
function doubtNotice(asked) {
  const { doubts, question } = asked;
  const rest = doubts.length > LISTED ? [`there are ${doubts.length - LISTED} more differences`] : [];
  const items = [...doubts.slice(0, LISTED), ...rest].map((doubt) => h("li", {}, text(sentence(doubt))));
  return h(
    "div.notice.doubts",
    { "data-tone": "warn" },
    h("strong", {}, "Can your applications still read this?"),
    h("ul", {}, items),
    button(`${question.verb} anyway`, () => run(asked, doubts)),
  );
}

/** Closes the dialog through the browser, which returns the focus to the button that opened it. */
export function closeDialog() {
  document.querySelector("dialog")?.close();
}

/** @param {Asked} asked */
function content(asked) {
  const { question, writer, isRunning, doubts, error } = asked;
  /** @type {[string, View][]} */
  const subject = question.subject.map(([name, value]) => [
    name,
    typeof value === "function" ? value() : value,
  ]);
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    run(asked, []);
  };
  // Enter submits from a field with one line. In a text area, it needs a modifier.
  /** @param {KeyboardEvent} event */
  const onkeydown = (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) onsubmit(event);
  };
  const earlier =
    writer.isInDoubt && error?.effect === "not-done" && " Your earlier attempt may have taken effect.";
  // Only a user who manages the whole cluster can read the ACL. For anyone else, we can't tell whether an
  // action is allowed, so we offer it and let the cluster decide.
  const caveat =
    useManages() === false &&
    message(` You need the \`${question.permission ?? "write"}\` permission for this path.`);
  return h(
    "form",
    { onsubmit, onkeydown: question.form && onkeydown },
    h("h2", { id: "question" }, question.title),
    facts([["Cluster", text(useClusterName() ?? "Unknown")], ...subject]),
    question.form?.(),
    h("p.muted", { id: "consequence" }, question.consequence, caveat),
    h(
      "div",
      { role: "alert" },
      useHasNoLeader() && notice("warn", NO_LEADER),
      doubts.length > 0 && doubtNotice(asked),
      error && notice("bad", message(explain(error)), earlier),
    ),
    h(
      "div.tools",
      {},
      h(
        "button",
        { type: "button", autofocus: !question.form, onclick: closeDialog },
        isRunning || error ? "Close" : (question.dismissal ?? "Cancel"),
      ),
      h(
        "button",
        { "data-tone": question.tone ?? "danger", "aria-disabled": isRunning && "true" },
        isRunning ? "Working…" : question.verb,
      ),
    ),
  );
}

/** @returns {View} */
export function dialog() {
  const asked = open;
  const onclose = () => {
    if (open === asked) open = undefined;
    redraw();
  };
  /** @param {HTMLDialogElement} element */
  const drawn = (element) => {
    // Open the dialog only once. Otherwise, a redraw between closing it and its `close` event would reopen
    // it.
    if (!element.hasAttribute("data-shown")) element.showModal();
    element.setAttribute("data-shown", "");
  };
  const props = {
    class: asked?.question.form && "with-form",
    "aria-labelledby": "question",
    "aria-describedby": "consequence",
    onclose,
    drawn,
  };
  const isReporting = performance.now() < lastReport.until;
  return [
    asked && h("dialog", props, content(asked)),
    h("div.reports", { role: "status" }, isReporting && h("p", {}, message(lastReport.text))),
  ];
}
