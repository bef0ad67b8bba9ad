// Asks the user to confirm an action, and then reports the result.

import { Problem } from "../data/api.js";
import { useClusterName, useManages } from "../data/cluster.js";
import { refreshAll } from "../data/poll.js";
import { h } from "../dom.js";
import { sentence } from "../format.js";
import { redraw } from "../live.js";
import { button, facts, notice } from "./blocks.js";
import { message, text } from "./text.js";

/** @import { View } from "../dom.js" */

/**
 * A confirmation dialog. It captures the values that the operator saw, so that a later page update can't
 * change what the action applies to.
 * @typedef {object} Question
 * @property {string} title
 * @property {[string, View][]} subject
 * @property {() => View} [form] the fields that the user fills in
 * @property {string} consequence
 * @property {string} [permission] what the user needs at the resource's path, which is `write` by default
 * @property {string} verb
 * @property {string} [dismissal] the label of the button that closes the dialog, if "Cancel" would be ambiguous
 * @property {string} [tone] the color of the button, which is `danger` by default
 * @property {() => Promise<string>} run performs the action, and returns the success message
 */

const REPORT_MS = 8000;

/** @typedef {{ question: Question, isRunning: boolean, error?: Problem }} Asked */

/** @type {Asked | undefined} */
let open;
let lastReport = { text: "", until: 0 };

/** @param {Question} question */
export function confirm(question) {
  open = { question, isRunning: false };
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
  const doubt =
    problem.effect === "unknown"
      ? " The change may still have taken effect, so check before you try again."
      : "";
  return sentence(problem.message) + doubt;
}

/** @param {Asked} asked */
async function run(asked) {
  asked.isRunning = true;
  asked.error = undefined;
  try {
    report(await asked.question.run());
    if (open === asked) close();
  } catch (error) {
    asked.error = Problem.from(error);
    if (open !== asked) report(explain(asked.error));
  }
  asked.isRunning = false;
  refreshAll();
  redraw();
}

/** Closes the dialog through the browser, which returns the focus to the button that opened it. */
function close() {
  document.querySelector("dialog")?.close();
}

/** @param {Asked} asked */
function content(asked) {
  const { question, isRunning, error } = asked;
  const obstacle = isRunning && "The request is in progress.";
  // Only a user who manages the whole cluster can read the ACL. For anyone else, we can't tell whether an
  // action is allowed, so we offer it and let the cluster decide.
  const caveat =
    useManages() === false &&
    message(` You need the \`${question.permission ?? "write"}\` permission for this path.`);
  return [
    h("h2", { id: "question" }, question.title),
    facts([["Cluster", text(useClusterName() ?? "Unknown")], ...question.subject]),
    question.form?.(),
    h("p.muted", { id: "consequence" }, question.consequence, caveat),
    h("div", { role: "alert" }, error && notice("bad", message(explain(error)))),
    h(
      "div.tools",
      {},
      h(
        "button",
        { type: "button", autofocus: !question.form, onclick: close },
        isRunning || error ? "Close" : (question.dismissal ?? "Cancel"),
      ),
      button(isRunning ? "Working…" : question.verb, () => run(asked), {
        tone: question.tone ?? "danger",
        obstacle,
      }),
    ),
  ];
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
