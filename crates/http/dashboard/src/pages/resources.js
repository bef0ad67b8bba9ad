// The Resources page, which shows the resource tree and the content of the selected resource.

import { useCatalog } from "../data/catalog.js";
import { h } from "../dom.js";
import { bytes, counted, duration } from "../format.js";
import { button, empty, filterField, loaded, orderButton, pageHead } from "../parts/blocks.js";
import { NAME_A_FOLDER, scopeField, scopeNotice } from "../parts/scope.js";
import { param } from "../route.js";
import { content } from "./content.js";
import { tree } from "./tree.js";

/** @import { View } from "../dom.js" */

/**
 * @param {URLSearchParams} params
 * @returns {View}
 */
export function resources(params) {
  const poll = useCatalog();
  const catalog = poll.data;
  const selected = params.get("path");
  const order = { filter: param("filter"), isBySize: param("order") === "size" };
  const node = selected ? catalog?.nodes.get(selected) : undefined;
  const age = catalog?.isComplete ? `updated ${duration(performance.now() - poll.loadedAt)} ago` : "loading…";
  const summary =
    catalog && `${counted(catalog.root.count, "resource")} · ${bytes(catalog.root.bytes)} · ${age}`;
  const tools = [filterField("Filter by path or type"), orderButton("Largest first", "size")];
  const absent = catalog?.isComplete
    ? "There is no resource at this path in the selected folder."
    : "Loading…";
  const placeholder = h(
    "section.card",
    {},
    empty(selected ? absent : "Select a resource to see its contents."),
  );
  return [
    pageHead(
      "Resources",
      summary ?? "\u00a0",
      scopeField(),
      button("Refresh", () => poll.refresh()),
    ),
    scopeNotice(),
    h(
      "div.split",
      {},
      h(
        "section.card.browser",
        {},
        h("header", {}, tools),
        loaded(poll, (all) => tree(all, order, selected), NAME_A_FOLDER),
      ),
      h("div.stack", { key: selected ?? "" }, node && !poll.error?.isFinal ? content(node) : placeholder),
    ),
  ];
}
