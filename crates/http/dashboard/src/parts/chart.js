// A chart of the last two minutes.

import { GAP_MS, history, WINDOW_MS } from "../data/cluster.js";
import { h } from "../dom.js";
import { measure } from "../format.js";
import { card } from "./blocks.js";

/** @import { Point } from "../data/cluster.js" */

const WIDTH = 600;
const HEIGHT = 100;

/**
 * Returns a round number that is at least `value`, and whose half is round too.
 * @param {number} value
 */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 3, 4, 6, 8].find((step) => step * power >= value) ?? 10);
}

/**
 * Splits a series where it has no value, so that no line stands for a time without data.
 * @param {Point[]} points
 * @param {number} since
 */
function runs(points, since) {
  /** @type {{ at: number, value: number }[][]} */
  const found = [];
  let previous = -Infinity;
  for (const { at, value } of points) {
    if (value !== null && at >= since) {
      if (at - previous > GAP_MS) found.push([]);
      found.at(-1)?.push({ at, value });
    }
    previous = value === null || at < since ? -Infinity : at;
  }
  return found;
}

/**
 * @param {string} title
 * @param {string} unit
 * @param {{ name: string, points: Point[] }[]} series
 * @param {string} caption
 */
export function chart(title, unit, series, caption) {
  const now = performance.now();
  const since = now - WINDOW_MS;
  const lines = series.map(({ points }) => runs(points, since));
  const top = ceiling(Math.max(1, ...lines.flat(2).map(({ value }) => value * 1.05)));
  /** @param {number} at */
  const x = (at) => (((at - since) / WINDOW_MS) * WIDTH).toFixed(1);
  const shapes = lines.map((line, index) =>
    line.map((run) => {
      const path = run.map(({ at, value }) => `${x(at)},${(HEIGHT * (1 - value / top)).toFixed(1)}`);
      const base = `L${x(run.at(-1)?.at ?? now)},${HEIGHT}H${x(run[0]?.at ?? now)}Z`;
      return [
        h("path.area", { "data-series": index, d: `M${path.join("L")}${base}` }),
        h("path.curve", { "data-series": index, d: `M${path.join("L")}h0` }),
      ];
    }),
  );
  const grid = [0, HEIGHT / 2, HEIGHT].map((y) => h("line.grid", { x1: 0, x2: WIDTH, y1: y, y2: y }));
  const elections = history.changes
    .filter(({ at, isElection }) => isElection && at >= since)
    .map(({ at }) => h("line.election", { x1: x(at), x2: x(at), y1: 0, y2: HEIGHT }));
  const legend = series.map(({ name, points }, index) => {
    const last = points.at(-1);
    const value =
      last && last.value !== null && now - last.at < GAP_MS ? `${measure(last.value)}${unit}` : "–";
    return h("span.legend", { "data-series": index }, name, h("strong", {}, value));
  });
  const picture = { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img" };
  return card(
    title,
    legend,
    h(
      "figure.chart",
      {},
      h(
        "div.y-axis",
        {},
        [top, top / 2, 0].map((value) => h("span", {}, measure(value))),
      ),
      h("svg", { ...picture, "aria-label": `${title} in the last two minutes` }, grid, shapes, elections),
      h(
        "div.x-axis",
        {},
        ["2 min ago", "1 min ago", "now"].map((label) => h("span", {}, label)),
      ),
      h("figcaption", {}, caption, elections.length > 0 && " A dashed line marks a new leader."),
    ),
  );
}
