// Routing. The current page and its parameters are in the URL's fragment, as in `#/resources?path=/jobs`.
//
// Everything that selects what a page shows is a parameter, so that reloading, going back and sharing a link
// all lead to the same view.

import { redraw } from "./live.js";

/** A list repeats its parameter, and an empty value removes it. @typedef {Record<string, string | string[] | null>} Params */

/** Returns the current page and its parameters. */
export function route() {
  const [, page = "", query = ""] = /^#\/([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { page, params: new URLSearchParams(query) };
}

/**
 * Returns the value of a parameter, or an empty string if it isn't set.
 * @param {string} name
 */
export function param(name) {
  return route().params.get(name) ?? "";
}

/**
 * Adds a path's leading slash and removes its trailing one, as the servers do.
 * @param {string} path
 */
export function fullPath(path) {
  return `/${path.replace(/^\/+|\/+$/g, "")}`;
}

/**
 * Returns whether `path` is `folder` or lies below it.
 * @param {string} path
 * @param {string} folder
 */
export function isBelow(path, folder) {
  return folder === "/" || `${path}/`.startsWith(`${folder}/`);
}

/** Returns the folder that the pages show. */
export function folder() {
  return fullPath(param("folder"));
}

/**
 * @param {string} page
 * @param {URLSearchParams} params
 * @param {Params} changes
 */
function fragment(page, params, changes) {
  for (const [name, values] of Object.entries(changes)) {
    params.delete(name);
    for (const value of [values].flat()) if (value) params.append(name, value);
  }
  const query = params.toString().replaceAll("%2F", "/");
  return query ? `#/${page}?${query}` : `#/${page}`;
}

/**
 * Returns the link to a page. The link keeps the current folder, unless its `path` is outside that folder.
 * @param {string} page
 * @param {Params} params
 */
export function href(page, params = {}) {
  const isInside = !params.path || isBelow(String(params.path), folder());
  return fragment(page, new URLSearchParams(), { folder: isInside ? param("folder") : null, ...params });
}

/**
 * Returns the link to the current view with some parameters changed.
 * @param {Params} changes
 */
export function here(changes) {
  const { page, params } = route();
  return fragment(page, params, changes);
}

/**
 * Changes parameters as following a link would, so that Back undoes the change.
 * @param {Params} changes
 */
export function go(changes) {
  location.hash = here(changes);
  redraw();
}

/**
 * Changes parameters without adding a step to the browser's history.
 * @param {Params} changes
 */
export function replace(changes) {
  history.replaceState(history.state, "", here(changes));
  redraw();
}
