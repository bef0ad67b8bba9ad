// A form field in which the user edits a key or a value, either as plain text or as JSON.

import { Problem } from "../data/api.js";
import { indented, stringIn } from "../data/json.js";
import { shapeDifferences } from "../data/shape.js";
import { h } from "../dom.js";
import { redraw } from "../live.js";
import { button } from "./blocks.js";

/** @import { View } from "../dom.js" */

export class Editor {
  isText = true;
  text = "";
  /** A text area turns every line ending into `\n`, so the original one is restored on saving. */
  #lineEnding = "\n";

  /**
   * @param {string} label
   * @param {number} rows
   */
  constructor(label, rows) {
    this.label = label;
    this.rows = rows;
  }

  /**
   * Shows a string as plain text and any other value as JSON.
   * @param {RawJson} json
   */
  load(json) {
    const string = stringIn(json);
    this.#lineEnding = string?.includes("\r\n") ? "\r\n" : "\n";
    const text = string?.replace(/\r\n?/g, "\n");
    // Only JSON can preserve a mix of line endings.
    this.isText = text !== undefined && text.replaceAll("\n", this.#lineEnding) === string;
    this.text = this.isText ? (text ?? "") : indented(json);
  }

  /** Returns the content as JSON, or throws a `Problem` if it isn't valid. */
  json() {
    if (this.isText) return JSON.stringify(this.text.replaceAll("\n", this.#lineEnding));
    try {
      JSON.parse(this.text);
    } catch (error) {
      const reason = error instanceof Error ? error.message : error;
      throw Problem.notDone(`the ${this.label.toLowerCase()} isn't valid JSON: ${reason}`);
    }
    return this.text;
  }

  /**
   * @param {boolean} offersFormats whether the user can choose between text and JSON
   * @returns {View}
   */
  view(offersFormats) {
    /** @param {{ target: HTMLInputElement | HTMLTextAreaElement }} event */
    const oninput = ({ target }) => {
      this.text = target.value;
      redraw();
    };
    /** @type {(label: string, isText: boolean) => View} */
    const format = (label, isText) => {
      const choose = () => {
        this.isText = isText;
      };
      return button(label, choose, { pressed: this.isText === isText, name: `${this.label} as ${label}` });
    };
    const formats = offersFormats
      ? [format("Text", true), format("JSON", false)]
      : h("span.muted.small", {}, this.isText ? "Text" : "JSON");
    const props = {
      "aria-label": this.label,
      value: this.text,
      spellcheck: "false",
      autofocus: true,
      oninput,
    };
    return h(
      "div.field",
      {},
      h("div.beside", {}, h("strong", {}, this.label), formats),
      // In a text area, pressing Enter would add a line break to a key without the user noticing.
      this.rows === 1 ? h("input.mono", props) : h("textarea.mono", { ...props, rows: this.rows }),
    );
  }
}

/**
 * Returns the form for editing an existing value, and the part of the request that the form determines.
 * Unless the user opts out, the server keeps the value's types and rejects an edit that doesn't fit them.
 * The dialog asks about the changes that may fit, such as a missing field.
 * @param {RawJson} json
 */
export function editExisting(json) {
  const editor = new Editor("Value", 10);
  editor.load(json);
  let allowsOtherTypes = false;
  /** @param {{ target: HTMLInputElement }} event */
  const onchange = ({ target }) => {
    allowsOtherTypes = target.checked;
    redraw();
  };
  return {
    form: () => [
      editor.view(allowsOtherTypes),
      h("label.beside.small", {}, h("input", { type: "checkbox", onchange }), "Allow the type to change"),
    ],
    doubts: () =>
      allowsOtherTypes
        ? []
        : shapeDifferences(editor.json(), [json], "the value").flatMap(({ text, isType }) =>
            isType ? [] : text,
          ),
    request: () => ({ body: editor.json(), query: { keep_types: String(!allowsOtherTypes) } }),
  };
}
