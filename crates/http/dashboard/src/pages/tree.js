// The resource tree. Only the visible rows are rendered, so the tree can be very large.

import { kindMatcher } from "../data/kinds.js";
import { h } from "../dom.js";
import { bytes, count } from "../format.js";
import { redraw, useState } from "../live.js";
import { badge, empty } from "../parts/blocks.js";
import { line } from "../parts/text.js";
import { go } from "../route.js";

/** @import { Catalog, TreeNode } from "../data/catalog.js" */
/** @typedef {{ filter: string, isBySize: boolean }} Order */

/** The height of a row in pixels. This must match the style sheet. */
const ROW = 32;
/** Extra rows to render above and below the viewport, which cover scrolling until the next redraw. */
const SPARE = 10;
/** Browsers limit an element's height. In a taller list, the rows scroll faster than the scroll position. */
const MAX_HEIGHT = 8_000_000;
/** A tree with at most this many nodes starts out fully expanded. */
const SMALL = 60;

class Tree {
  /** Whether each folder is expanded, where that overrides the default. @type {Map<string, boolean>} */
  toggled = new Map();
  /** @type {boolean | undefined} */
  isOpenByDefault;
  /** @type {TreeNode[]} */
  rows = [];
  isFlat = false;
  /** The index of the row that keyboard commands act on. */
  cursor = 0;
  /** @type {HTMLElement | undefined} */
  element;
  /** The inputs that `rows` was computed from, used to skip recomputing it. @type {unknown[]} */
  inputs = [];
  /** @type {string | null} */
  revealed = null;
  mustScroll = false;

  /** @param {TreeNode} node */
  isOpen(node) {
    return (
      !this.isFlat &&
      node.children.length > 0 &&
      (this.toggled.get(node.path) ?? this.isOpenByDefault === true)
    );
  }

  /**
   * @param {TreeNode} node
   * @param {boolean} isOpen
   */
  setOpen(node, isOpen) {
    this.toggled.set(node.path, isOpen);
    this.inputs[0] = undefined;
  }

  /**
   * @param {Catalog} catalog
   * @param {Order} order
   * @param {string | null} selected
   */
  update(catalog, { filter, isBySize }, selected) {
    this.isOpenByDefault ??= catalog.nodes.size <= SMALL;
    const hidden = selected === this.revealed ? undefined : catalog.nodes.get(selected ?? "");
    for (let node = hidden?.parent; node; node = node.parent) this.setOpen(node, true);
    const inputs = [catalog, catalog.root.count, filter, isBySize];
    if (inputs.every((input, at) => input === this.inputs[at])) return;
    const isReordered = filter !== this.inputs[2] || isBySize !== this.inputs[3];
    const path = hidden?.path ?? (isReordered ? undefined : this.rows[this.cursor]?.path);
    const wanted = filter.trim().toLowerCase();
    this.inputs = inputs;
    this.isFlat = wanted !== "";
    this.rows = this.isFlat ? matches(catalog, wanted, isBySize) : this.unfolded(catalog.root, isBySize, []);
    const kept = path === undefined ? undefined : catalog.nodes.get(path);
    const found = kept ? this.rows.indexOf(kept) : -1;
    this.cursor =
      found >= 0 ? found : isReordered ? 0 : Math.max(0, Math.min(this.cursor, this.rows.length - 1));
    this.mustScroll ||= isReordered || hidden !== undefined;
    if (hidden) this.revealed = selected;
  }

  /**
   * @param {TreeNode} folder
   * @param {boolean} isBySize
   * @param {TreeNode[]} rows
   */
  unfolded(folder, isBySize, rows) {
    for (const node of isBySize ? folder.children.toSorted((a, b) => b.bytes - a.bytes) : folder.children) {
      rows.push(node);
      if (this.isOpen(node)) this.unfolded(node, isBySize, rows);
    }
    return rows;
  }

  /** Returns the scroll geometry. The rows move `ratio` times as far as the scroll position. */
  viewport() {
    const sight = this.element?.clientHeight ?? innerHeight;
    const full = this.rows.length * ROW;
    const height = Math.min(full, MAX_HEIGHT);
    const ratio = full > height ? (full - sight) / (height - sight) : 1;
    const scrolled = Math.max(0, Math.min(this.element?.scrollTop ?? 0, height - sight));
    return { sight, height, ratio, scrolled, top: scrolled * ratio };
  }

  /** @param {HTMLElement} element */
  drawn(element) {
    const isNew = this.element !== element;
    this.element = element;
    if (isNew || this.mustScroll) redraw();
    if (!this.mustScroll) return;
    this.mustScroll = false;
    const { sight, ratio, top } = this.viewport();
    element.scrollTop = Math.min(this.cursor * ROW, Math.max(top, (this.cursor + 1) * ROW - sight)) / ratio;
  }

  /** @param {number} row */
  activate(row) {
    const node = this.rows[row];
    if (!node) return;
    this.cursor = row;
    // Selecting an expanded resource shows its content without collapsing it. A second click collapses it.
    if (!node.resource || this.revealed === node.path || !this.isOpen(node))
      this.setOpen(node, !this.isOpen(node));
    this.revealed = node.path;
    go({ path: node.path, key: null, after: null, rows: null });
  }

  /** @param {KeyboardEvent} event */
  press(event) {
    const node = this.rows[this.cursor];
    if (!node || event.altKey || event.ctrlKey || event.metaKey) return;
    const page = Math.floor(this.viewport().sight / ROW);
    /** @type {Record<string, number>} */
    const steps = {
      ArrowDown: 1,
      ArrowUp: -1,
      PageDown: page,
      PageUp: -page,
      End: Infinity,
      Home: -Infinity,
    };
    let row = this.cursor + (steps[event.key] ?? 0);
    if (event.key === "Enter" || event.key === " ") this.activate(row);
    else if (event.key === "ArrowRight" && this.isOpen(node)) row += 1;
    else if (event.key === "ArrowRight") this.setOpen(node, true);
    else if (event.key === "ArrowLeft" && this.isOpen(node)) this.setOpen(node, false);
    else if (event.key === "ArrowLeft" && node.parent && !this.isFlat) row = this.rows.indexOf(node.parent);
    else if (!(event.key in steps)) return;
    event.preventDefault();
    if (row >= 0 || event.key in steps) this.cursor = Math.max(0, Math.min(row, this.rows.length - 1));
    this.mustScroll = true;
    redraw();
  }
}

/**
 * @param {Catalog} catalog
 * @param {string} wanted
 * @param {boolean} isBySize
 */
function matches(catalog, wanted, isBySize) {
  const isWantedKind = kindMatcher(wanted);
  const found = catalog.resources.filter(
    (node) => node.folded.includes(wanted) || isWantedKind(node.resource?.kind ?? ""),
  );
  return isBySize ? found.sort((a, b) => (b.resource?.bytes ?? 0) - (a.resource?.bytes ?? 0)) : found;
}

/**
 * @param {Tree} state
 * @param {TreeNode} node
 * @param {number} row
 * @param {string | null} selected
 */
function rowOf(state, node, row, selected) {
  const { resource } = node;
  const isFolder = !state.isFlat && node.children.length > 0;
  const depth = state.isFlat ? 1 : node.depth;
  const props = {
    key: node.path,
    id: `row-${row}`,
    role: "treeitem",
    class: row === state.cursor && "cursor",
    "aria-level": depth,
    "aria-expanded": isFolder && String(state.isOpen(node)),
    "aria-selected": String(node.path === selected),
    "--depth": Math.min(depth - 1, 10),
    onclick: () => state.activate(row),
  };
  return h(
    "div.row",
    props,
    line(state.isFlat ? node.path : node.name),
    resource?.stopped && badge("stopped", "bad"),
    line(resource?.kind ?? count(node.count), resource ? "kind" : "kind count"),
    h("span.size", {}, bytes(isFolder ? node.bytes : (resource?.bytes ?? 0))),
  );
}

/**
 * @param {Catalog} catalog
 * @param {Order} order
 * @param {string | null} selected
 */
export function tree(catalog, order, selected) {
  const { state } = useState("tree", { state: new Tree() });
  state.update(catalog, order, selected);
  if (state.rows.length === 0) {
    state.element = undefined;
    return empty(state.isFlat ? "No resources match the filter." : "There are no resources yet.");
  }
  const { sight, height, scrolled, top } = state.viewport();
  const first = Math.max(0, Math.floor(top / ROW) - SPARE);
  const shown = state.rows.slice(first, Math.ceil((top + sight) / ROW) + SPARE);
  const props = {
    role: "tree",
    tabindex: 0,
    "aria-label": "Resources",
    "aria-activedescendant":
      state.cursor >= first && state.cursor < first + shown.length && `row-${state.cursor}`,
    "--height": `${height}px`,
    "--offset": `${scrolled + first * ROW - top}px`,
    onscroll: redraw,
    onkeydown: state.press.bind(state),
    drawn: state.drawn.bind(state),
  };
  const rows = shown.map((node, at) => rowOf(state, node, first + at, selected));
  return h("div.tree", props, h("div.extent", { role: "none" }, h("div.rows", { role: "none" }, rows)));
}
