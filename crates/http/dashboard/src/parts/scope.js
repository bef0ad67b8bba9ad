// Lets the user choose the folder that the pages show, among those that they may read.

import { useFolders } from "../data/cluster.js";
import { h } from "../dom.js";
import { folder, fullPath, go, here, isBelow, param, replace } from "../route.js";
import { notice } from "./blocks.js";
import { visible } from "./text.js";

/** @import { View } from "../dom.js" */

export const NAME_A_FOLDER = "In the Folder field above, enter a path that you have permission to read.";

/**
 * Returns the changes that select a folder. They drop a selected resource that is outside of it.
 * @param {string} wanted
 * @returns {import("../route.js").Params}
 */
function moveTo(wanted) {
  const change = { folder: wanted === "/" ? null : wanted };
  return isBelow(fullPath(param("path")), wanted)
    ? change
    : { ...change, path: null, state: null, after: null, task: null };
}

/** @param {string} path */
const folderName = (path) => h("bdi.mono", { dir: "ltr" }, visible(path));

/**
 * Returns a reminder that the page leaves out everything outside the folder, with links to the user's other
 * folders. Takes a user who may not read `/` to a folder that they may read.
 * @returns {View}
 */
export function scopeNotice() {
  const folders = useFolders();
  const home = folders.find((own) => isBelow(fullPath(param("path")), own)) ?? folders[0] ?? "/";
  if (folder() === "/" && home !== "/") replace({ folder: home });
  /** @type {(own: string, label: View) => View} */
  const link = (own, label) => h("a", { href: here(moveTo(own)) }, label);
  const others = folders.filter((own) => own !== folder());
  const links =
    home === "/"
      ? link("/", "Show all folders")
      : others.map((own, index) => [index === 0 ? "Switch to " : ", ", link(own, folderName(own))]);
  return (
    folder() !== "/" &&
    notice("accent", "This page only shows the folder ", folderName(folder()), ". ", links)
  );
}

/** Returns the field in which the user chooses the folder that the pages show. */
export function scopeField() {
  /** @param {{ target: HTMLInputElement }} event */
  const onchange = ({ target }) => go(moveTo(fullPath(target.value.trim())));
  return h("label.scope", {}, "Folder", h("input.mono", { value: folder(), spellcheck: "false", onchange }));
}
