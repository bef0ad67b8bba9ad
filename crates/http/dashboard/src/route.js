// The place in the dashboard, which is in the fragment of its address: `#/resources?path=/jobs`.

/** Returns the present page and its parameters. */
export function route() {
  const [, page = "", query = ""] = /^#\/([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { page, params: new URLSearchParams(query) };
}

/**
 * Returns the address of a page.
 * @param {string} page
 * @param {Record<string, string>} params
 */
export function href(page, params = {}) {
  const query = new URLSearchParams(params).toString().replaceAll("%2F", "/");
  return query ? `#/${page}?${query}` : `#/${page}`;
}
