// Routing. The current page and its parameters are in the URL's fragment, as in `#/resources?path=/jobs`.

/** Returns the current page and its parameters. */
export function route() {
  const [, page = "", query = ""] = /^#\/([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { page, params: new URLSearchParams(query) };
}

/**
 * Returns the URL fragment that links to a page.
 * @param {string} page
 * @param {Record<string, string>} params
 */
export function href(page, params = {}) {
  const query = new URLSearchParams(params).toString().replaceAll("%2F", "/");
  return query ? `#/${page}?${query}` : `#/${page}`;
}
