// Formats numbers, sizes and times for display.

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

/** @param {number} value */
export function count(value) {
  return whole.format(value);
}

/**
 * Formats a measurement with about two significant digits, but never rounds off digits before the decimal
 * point.
 * @param {number} value
 */
export function measure(value) {
  const steps = value < 0.1 ? 1000 : value < 1 ? 100 : 10;
  return value >= 100 ? whole.format(value) : short.format(Math.round(value * steps) / steps);
}

/**
 * @param {number} value
 * @param {string} one
 * @param {string} many
 */
export function counted(value, one, many = `${one}s`) {
  return `${count(value)} ${value === 1 ? one : many}`;
}

/** @param {number} value */
export function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
  if (power === 0) return `${value} B`;
  return `${(value / 1024 ** power).toFixed(1)} ${"KMGT"[power - 1]}iB`;
}

/**
 * @param {number | null} ms
 * @param {boolean} isLowerBound
 */
export function duration(ms, isLowerBound = false) {
  if (ms === null) return "–";
  const sign = isLowerBound ? "> " : "";
  const seconds = Math.floor(ms / 1000);
  const minutes = Math.floor(seconds / 60);
  const hours = Math.floor(minutes / 60);
  if (seconds === 0) return isLowerBound ? "–" : "< 1 s";
  if (minutes === 0) return `${sign}${seconds} s`;
  if (hours === 0) return `${sign}${minutes} min ${seconds % 60} s`;
  if (hours < 24) return `${sign}${hours} h ${minutes % 60} min`;
  return `${sign}${Math.floor(hours / 24)} d ${hours % 24} h`;
}

/** @type {[RegExp, number][]} */
const UNITS = [
  [/^(s|secs?|seconds?)$/, 1000],
  [/^(m|mins?|minutes?)$/, 60_000],
  [/^(h|hrs?|hours?)$/, 3_600_000],
  [/^(d|days?)$/, 86_400_000],
];

/**
 * Returns the milliseconds in a positive duration such as `90s` or `1 h 30 min`, or `undefined` if the text
 * isn't one.
 * @param {string} text
 */
export function parseDuration(text) {
  let ms = 0;
  const rest = text.toLowerCase().replace(/(\d*\.?\d+)\s*([a-z]+)/g, (_, number, unit) => {
    ms += Number(number) * (UNITS.find(([names]) => names.test(unit))?.[1] ?? Number.NaN);
    return "";
  });
  ms = Math.ceil(ms);
  return rest.trim() === "" && ms > 0 && Number.isSafeInteger(ms) ? ms : undefined;
}

/** @param {Date} time */
export function clock(time) {
  return time.toLocaleTimeString("en-GB");
}

/**
 * Formats a time in the browser's time zone. The year is omitted if it is the current one.
 * @param {Date} time
 */
export function dateAndTime(time) {
  const year = time.getFullYear() === new Date().getFullYear() ? undefined : "numeric";
  return `${time.toLocaleDateString("en", { year, month: "short", day: "numeric" })}, ${clock(time)}`;
}

/**
 * Turns a message from the API into a sentence, with a capital letter and final punctuation.
 * @param {string} text
 */
export function sentence(text) {
  return text.charAt(0).toUpperCase() + text.slice(1) + (/[.?]$/.test(text) ? "" : ".");
}
