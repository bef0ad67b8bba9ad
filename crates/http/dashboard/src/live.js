// Redraws the page when something changes, and manages the data sources that the page uses.
//
// A source, such as a poll or an event stream, starts the first time a view calls `use` with its key. It
// stops after the first redraw that doesn't use it.

/** @type {Map<string, { source: { stop(): void, refresh?(): void }, isUsed: boolean }>} */
const sources = new Map();
let draw = () => {};
let isDue = false;

/**
 * Sets the function that draws the whole page.
 * @param {() => void} drawPage
 */
export function start(drawPage) {
  draw = drawPage;
  // Redraw every second, because ages and stale-data warnings change even when no response arrives.
  setInterval(redraw, 1000);
  redraw();
}

/** Schedules a redraw for the next animation frame. A hidden tab gets no frames, so it isn't redrawn. */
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
 * Returns a state object, such as a filter's text, that is kept for as long as each redraw uses it.
 * @template {object} T
 * @param {string} key
 * @param {T} initial
 * @returns {T}
 */
export function useState(key, initial) {
  return use(key, () => ({ ...initial, stop() {} }));
}

/** Returns all running sources. */
export function running() {
  return Array.from(sources.values(), (entry) => entry.source);
}
