// Finds the ways in which new JSON differs in shape from stored JSON.
//
// The cluster doesn't know an application's types. For example, it can't tell an optional field from a
// required one, so only the user can decide whether the application can read a different shape.

import { withNumbersAsKinds } from "./json.js";

/** @typedef {{ text: string, isType: boolean }} Difference */

const INTEGER = "an integer";
const FLOAT = "a decimal number";
const OBJECT = "an object";

/** @param {unknown} value */
function typeOf(value) {
  if (value === null) return "null";
  if (Array.isArray(value)) return "a list";
  if (typeof value === "number") return Number.isInteger(value) ? INTEGER : FLOAT;
  if (typeof value === "string") return "a string";
  return typeof value === "boolean" ? "true or false" : OBJECT;
}

/**
 * Returns the types of a list's elements, without telling integers from other numbers.
 * @param {unknown[]} list
 */
const typesIn = (list) => list.map((element) => (typeof element === "number" ? FLOAT : typeOf(element)));

/**
 * @param {any} value
 * @param {any[]} examples the stored values at the same place
 * @param {string} place
 * @returns {Generator<Difference>}
 */
function* differences(value, examples, place) {
  if (examples.length === 0) return;
  const type = typeOf(value);
  const alike = examples.filter((example) => [type, type === INTEGER && FLOAT].includes(typeOf(example)));
  if (alike.length === 0) {
    const stored = [...new Set(examples.map(typeOf))].join(" or ");
    yield { text: `${place} is ${type} instead of ${stored}`, isType: type !== "null" && stored !== "null" };
  } else if (type === OBJECT) {
    yield* inFields(value, alike);
  } else if (Array.isArray(value)) {
    yield* inElements(value, alike, place);
  } else if (type === INTEGER && value < 0 && alike.every((example) => example === 1)) {
    yield { text: `${place} is negative, which an unsigned integer can't be`, isType: false };
  }
}

/**
 * @param {Record<string, unknown>} object
 * @param {Record<string, unknown>[]} examples
 * @returns {Generator<Difference>}
 */
function* inFields(object, examples) {
  /** @param {string} name */
  const having = (name) => examples.filter((example) => Object.hasOwn(example, name));
  for (const name of Object.keys(examples[0] ?? {})) {
    if (!Object.hasOwn(object, name) && having(name).length === examples.length)
      yield { text: `the field ${JSON.stringify(name)} is missing`, isType: false };
  }
  for (const [name, value] of Object.entries(object)) {
    const place = `the field ${JSON.stringify(name)}`;
    const stored = having(name).map((example) => example[name]);
    if (stored.length === 0) yield { text: `${place} is new`, isType: false };
    yield* differences(value, stored, place);
  }
}

/**
 * @param {unknown[]} list
 * @param {unknown[][]} examples
 * @param {string} place
 * @returns {Generator<Difference>}
 */
function* inElements(list, examples, place) {
  // Lists that all have the same mix of types are probably tuples, in which the position matters.
  const types = typesIn(examples[0] ?? []);
  const isMixed = new Set(types.filter((type) => type !== "null")).size > 1;
  if (isMixed && examples.every((example) => typesIn(example).join() === types.join())) {
    if (list.length !== types.length) {
      yield { text: `${place} has a length of ${list.length} instead of ${types.length}`, isType: false };
      return;
    }
    for (const [index, element] of list.entries()) {
      const stored = examples.map((example) => example[index]);
      // The gateway lets an edit reorder a list, so it doesn't reject these types.
      for (const { text } of differences(element, stored, `element ${index + 1} of ${place}`))
        yield { text, isType: false };
    }
    return;
  }
  const stored = distinct(examples.flat());
  for (const element of distinct(list)) yield* differences(element, stored, `an element of ${place}`);
}

/**
 * Keeps one value of each shape, so that comparing long lists doesn't take quadratic time.
 * @param {unknown[]} values
 */
function distinct(values) {
  /** @type {(name: string, part: unknown) => unknown} */
  const blank = (_, part) => (typeof part === "string" ? "" : typeof part === "boolean" || part);
  return [...new Map(values.map((value) => [JSON.stringify(value, blank), value])).values()];
}

/**
 * Lists how `json` differs from all of the `examples`. `isType` marks the differences that the gateway rejects
 * if a write has `keep_types`.
 * @param {RawJson} json
 * @param {RawJson[]} examples
 * @param {string} place what to call `json`, such as "the key"
 * @returns {Difference[]}
 */
export function shapeDifferences(json, examples, place) {
  const found = differences(withNumbersAsKinds(json), distinct(examples.map(withNumbersAsKinds)), place);
  return [...new Map(Array.from(found, (difference) => [difference.text, difference])).values()];
}
