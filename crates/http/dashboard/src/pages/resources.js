// The Resources page, which shows the resource tree and the content of the selected resource.

import { useCatalog } from "../data/catalog.js";
import { h } from "../dom.js";
import { bytes, counted, duration } from "../format.js";
import { useState } from "../live.js";
import { button, empty, filterField, loaded, NAME_A_FOLDER, pageHead, scopeField } from "../parts/blocks.js";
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
  const order = useState("order of resources", { filter: "", isBySize: false });
  const node = selected ? catalog?.nodes.get(selected) : undefined;
  const age = catalog?.isComplete ? `updated ${duration(performance.now() - poll.loadedAt)} ago` : "loading…";
  const summary =
    catalog && `${counted(catalog.root.count, "resource")} · ${bytes(catalog.root.bytes)} · ${age}`;
  const toggleOrder = () => {
    order.isBySize = !order.isBySize;
  };
  const tools = [
    filterField("Filter by path or type", order),
    button("Largest first", toggleOrder, { pressed: order.isBySize }),
  ];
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
