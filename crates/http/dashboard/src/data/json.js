// Handles users' JSON as text, because `JSON.parse` would round large integers and reorder keys.

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+/g;

/**
 * Parses a response, but leaves the fields with these names as strings of JSON. Only fields at the same depth as
 * the first match count, because a nested object, such as a task's headers, may use the same names.
 * @param {string} text
 * @param {string[]} rawFields
 */
export function parse(text, rawFields) {
  if (rawFields.length === 0) return JSON.parse(text);
  const names = new Set(rawFields.map((name) => JSON.stringify(name)));
  let result = "";
  let copied = 0;
  let previous = "";
  let start = -1;
  let depth = 0;
  /** @type {number | undefined} */
  let rawDepth;
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
    if (start < 0) {
      if (token === ":" && names.has(previous)) {
        rawDepth ??= depth;
        if (depth === rawDepth) start = index + 1;
      }
      previous = token;
    } else if (depth === rawDepth) {
      result += text.slice(copied, start) + JSON.stringify(text.slice(start, index + token.length).trim());
      copied = index + token.length;
      start = -1;
    }
  }
  return JSON.parse(result + text.slice(copied));
}

/**
 * Pretty-prints JSON, with each field and array element on its own line.
 * @param {RawJson} json
 */
export function indented(json) {
  let depth = 0;
  let previous = "";
  let result = "";
  for (const [token] of json.matchAll(TOKEN)) {
    const hasOpened = previous === "{" || previous === "[";
    const closes = token === "}" || token === "]";
    depth += Number(hasOpened) - Number(closes);
    if (previous === "," || hasOpened !== closes) result += `\n${"  ".repeat(depth)}`;
    result += token === ":" ? ": " : token;
    previous = token;
  }
  return result;
}

/**
 * Parses JSON, but turns every number into one that only tells its kind: 1 for a non-negative integer, -1 for
 * a negative one, and 0.5 for any other number. `JSON.parse` alone would turn `2.0` into an integer.
 * @param {RawJson} json
 * @returns {unknown}
 */
export function withNumbersAsKinds(json) {
  /** @param {string} token */
  const kind = (token) => (/[.e]/i.test(token) ? "0.5" : token.startsWith("-") ? "-1" : "1");
  return JSON.parse(json.replace(TOKEN, (token) => (/^[-\d]/.test(token) ? kind(token) : token)));
}

/**
 * Returns the string that `json` contains, or `undefined` if it is another type.
 * @param {RawJson} json
 * @returns {string | undefined}
 */
export function stringIn(json) {
  return json.startsWith('"') ? JSON.parse(json) : undefined;
}

/**
 * Returns JSON without whitespace, or `undefined` if `text` isn't JSON.
 * @param {string} text
 * @returns {RawJson | undefined}
 */
export function compact(text) {
  try {
    JSON.parse(text);
  } catch {
    return undefined;
  }
  return text.match(TOKEN)?.join("");
}
