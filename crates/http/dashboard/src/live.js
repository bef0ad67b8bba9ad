// Draws the page when something has changed. A source of data runs for as long as the page uses it.

/** @type {Map<string, { source: { stop(): void }, isUsed: boolean }>} */
const sources = new Map();
let draw = () => {};
let isDue = false;

/**
 * Sets the function that draws the whole page.
 * @param {() => void} drawPage
 */
export function start(drawPage) {
  draw = drawPage;
  // Ages and warnings of stale data change without an answer.
  setInterval(redraw, 1000);
  redraw();
}

/** Draws the page before the next frame. A hidden tab has no frames. */
export function redraw() {
  if (isDue) return;
  isDue = true;
  requestAnimationFrame(() => {
    isDue = false;
    for (const entry of sources.values()) entry.isUsed = false;
    draw();
    for (const [key, { source, isUsed }] of sources) {
      if (isUsed) continue;
      source.stop();
      sources.delete(key);
    }
  });
}

/**
 * Returns the source with this key, and starts it if necessary.
 * @template {{ stop(): void }} T
 * @param {string} key
 * @param {() => T} create
 * @returns {T}
 */
export function use(key, create) {
  const source = sources.get(key)?.source ?? create();
  sources.set(key, { source, isUsed: true });
  return /** @type {T} */ (source);
}

/**
 * Returns a state of the page that lasts while the page uses it, such as the text of a filter.
 * @template {object} T
 * @param {string} key
 * @param {T} initial
 * @returns {T}
 */
export function useState(key, initial) {
  return use(key, () => ({ ...initial, stop() {} }));
}

/** Returns all sources that run. */
export function running() {
  return Array.from(sources.values(), (entry) => entry.source);
}
