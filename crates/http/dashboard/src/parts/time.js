// Shows points in time.

import { h } from "../dom.js";
import { dateAndTime, duration } from "../format.js";
import { useState } from "../live.js";

/** @import { View } from "../dom.js" */

/** Response times vary, so a displayed time is only updated if a new estimate differs by more than this. */
const JITTER_MS = 2500;

/**
 * Shows an absolute time along with the time relative to now. The API only reports relative times, so the
 * absolute time is an estimate.
 * @param {string} key
 * @param {number} estimate in Unix milliseconds
 * @returns {View}
 */
export function moment(key, estimate) {
  const shown = useState(`moment ${key}`, { time: estimate });
  if (Math.abs(shown.time - estimate) > JITTER_MS) shown.time = estimate;
  return clockTime(shown.time);
}

/**
 * @param {number} time in Unix milliseconds
 * @returns {View}
 */
export function clockTime(time) {
  const date = new Date(time);
  if (Number.isNaN(date.getTime())) return "In the distant future";
  const ahead = time - Date.now();
  const distance = ahead > 0 ? `in ${duration(ahead)}` : `${duration(-ahead)} ago`;
  return [
    h("time", { datetime: date.toISOString(), title: date.toString() }, dateAndTime(date)),
    h("span.muted.distance", {}, ` (${distance})`),
  ];
}
