// A line chart of the last two minutes.

import { GAP_MS, history, WINDOW_MS } from "../data/cluster.js";
import { h } from "../dom.js";
import { measure } from "../format.js";
import { card } from "./blocks.js";

/** @import { Point } from "../data/cluster.js" */

const WIDTH = 600;
const HEIGHT = 100;

/**
 * Builds a y-axis for the given values. `marks` are its evenly spaced labels from top to bottom, and `share`
 * converts a value to a fraction of the chart's height.
 * @typedef {(values: number[]) => { marks: number[], share: (value: number) => number }} Scale
 */

/** @type {Scale} */
export const linear = (values) => {
  const most = Math.max(4, ...values) * 1.05;
  const power = 10 ** Math.floor(Math.log10(most));
  const top = power * ([1, 2, 3, 4, 6, 8].find((step) => step * power >= most) ?? 10);
  return { marks: [top, top / 2, 0], share: (value) => value / top };
};

/**
 * A log scale for latencies. On a linear scale, one slow read during an election would flatten all the rest.
 * @type {Scale}
 */
export const logarithmic = (values) => {
  const low = Math.max(-2, Math.floor(Math.log10(Math.min(0.1, ...values))));
  const high = Math.ceil(Math.log10(Math.max(10, ...values)));
  const marks = Array.from({ length: high - low + 1 }, (_, step) => 10 ** (high - step));
  return { marks, share: (value) => Math.max(0, Math.log10(value) - low) / (high - low) };
};

/**
 * Splits a series wherever values are missing, so that no line is drawn across a period without data.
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
 * @param {Scale} scale
 * @param {{ name: string, points: Point[] }[]} series
 * @param {string} caption
 */
export function chart(title, scale, series, caption) {
  const now = performance.now();
  const since = now - WINDOW_MS;
  const lines = series.map(({ points }) => runs(points, since));
  const { marks, share } = scale(lines.flat(2).map(({ value }) => value));
  /** @param {number} at */
  const x = (at) => (((at - since) / WINDOW_MS) * WIDTH).toFixed(1);
  const shapes = lines.map((line, index) =>
    line.map((run) => {
      const path = run.map(({ at, value }) => `${x(at)},${(HEIGHT * (1 - share(value))).toFixed(1)}`);
      const base = `L${x(run.at(-1)?.at ?? now)},${HEIGHT}H${x(run[0]?.at ?? now)}Z`;
      return [
        scale === linear && h("path.area", { "data-series": index, d: `M${path.join("L")}${base}` }),
        h("path.curve", { "data-series": index, d: `M${path.join("L")}h0` }),
      ];
    }),
  );
  const grid = marks
    .map((mark) => HEIGHT * (1 - share(mark)))
    .map((y) => h("line.grid", { x1: 0, x2: WIDTH, y1: y, y2: y }));
  const elections = history.changes
    .filter(({ at, isElection }) => isElection && at >= since)
    .map(({ at }) => h("line.election", { x1: x(at), x2: x(at), y1: 0, y2: HEIGHT }));
  const legend = series.map(({ name, points }, index) => {
    const last = points.at(-1);
    const value = last && last.value !== null && now - last.at < GAP_MS ? measure(last.value) : "–";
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
        marks.map((value) => h("span", {}, measure(value))),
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
