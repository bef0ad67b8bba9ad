// Lets a read-modify-write keep what JavaScript or the schema can't see: unknown fields, the difference
// between 2 and 2.0, 32-bit floats, and map keys that aren't strings.
//
// Three versions of each part are merged: the *stored* one, the *known* one that the application got, and the
// application's new value.

import { NotDone } from "../errors.js";
import type { Codec } from "./codec.js";
import {
  type Fields,
  fieldsOf,
  floatText,
  isPlainObject,
  type Json,
  objectOf,
  tag,
  tagOf,
} from "./tagged.js";

/** Marks a list item with its origin. Unlike an entry in a `WeakMap`, this survives `{ ...item }`. */
const ORIGIN = Symbol("atomix.origin");

interface Part {
  readonly stored: Json | undefined;
  readonly known: Json | undefined;
}

const text = JSON.stringify;

function itemsOf({ stored, known }: Part): Part[] {
  if (!Array.isArray(stored) || !Array.isArray(known) || stored.length !== known.length) return [];
  return stored.map((item, at) => ({ stored: item, known: known[at] }));
}

function hasUnknownFields(part: Part): boolean {
  const [stored, known] = [fieldsOf(part.stored), fieldsOf(part.known)];
  if (!stored || !known) return itemsOf(part).some(hasUnknownFields);
  return [...stored].some(
    ([name, { value }]) =>
      !known.has(name) || hasUnknownFields({ stored: value, known: known.get(name)?.value }),
  );
}

/** Marks the objects in lists that have something to lose. */
function mark(value: unknown, part: Part): void {
  if (Array.isArray(value)) {
    for (const [at, item] of itemsOf(part).entries()) {
      if (text(item.stored) === text(item.known)) continue;
      if (isPlainObject(value[at])) Reflect.set(value[at], ORIGIN, item);
      mark(value[at], item);
    }
  } else if (isPlainObject(value)) {
    const known = fieldsOf(part.known);
    for (const [name, field] of fieldsOf(part.stored) ?? []) {
      mark(value[name], { stored: field.value, known: known?.get(name)?.value });
    }
  }
}

/** Converts `value`, with the types of `part`. If `isSame`, it also keeps the unknown fields of that part. */
function merge(value: unknown, part: Part, isSame: boolean): Json {
  if (Array.isArray(value)) return mergeList(value, part, isSame);
  const [stored, known] = [fieldsOf(part.stored), fieldsOf(part.known)];
  if (isPlainObject(value)) {
    return mergeObject(value, stored ?? (new Map() as Fields), isSame ? known : undefined, part);
  }
  const json = tag(value);
  if (part.stored === undefined) return json;
  if (isSame && text(json) === text(part.known)) return part.stored;
  if (typeof value !== "number") return json;
  const [name] = tagOf(part.stored) ?? [];
  if (name === "$f32" && Number.isFinite(Math.fround(value))) return { $f32: floatText(value) };
  const isFloat = name === "$f64" || (typeof part.stored === "number" && !Number.isInteger(part.stored));
  return isFloat ? { $f64: floatText(value) } : json;
}

function mergeObject(
  value: Record<string, unknown>,
  stored: Fields,
  known: Fields | undefined,
  part: Part,
): Json {
  const fresh = new Map(Object.entries(value).filter(([, item]) => item !== undefined));
  const pairs: [Json, Json][] = [];
  for (const [name, { key, value: old }] of stored) {
    if (fresh.has(name)) {
      pairs.push([key, merge(fresh.get(name), { stored: old, known: known?.get(name)?.value }, !!known)]);
    } else if (known && !known.has(name)) {
      pairs.push([key, old]);
    }
    fresh.delete(name);
  }
  // If no key is a string, this is a map, and new entries must have the types of the existing ones.
  const [sample] = [...stored.values()].every(({ key }) => typeof key !== "string") ? stored.values() : [];
  for (const [name, item] of fresh) {
    const key = sample && /^(0|-?[1-9]\d*)$/.test(name) ? tag(BigInt(name)) : name;
    if (sample && key === name) throw new NotDone("can't add a string key to a map that has other keys");
    pairs.push([key, merge(item, { stored: sample?.value, known: undefined }, false)]);
  }
  const isMap = stored.size > 0 && tagOf(part.stored ?? null) !== undefined;
  return isMap ? { $map: pairs } : objectOf(pairs as [string, Json][]);
}

function mergeList(values: unknown[], part: Part, isSame: boolean): Json {
  const old = isSame ? itemsOf(part) : [];
  const samples = Array.isArray(part.stored) ? part.stored : [];
  const isInPlace = values.length === samples.length;
  const marks = values.map((value) => (value as { [ORIGIN]?: Part } | null)?.[ORIGIN]);
  const claimed = new Set(marks.map((origin) => origin?.stored));
  const unclaimed = new Map<string, Part[]>();
  for (const item of old.toReversed()) {
    if (claimed.has(item.stored)) continue;
    const equals = unclaimed.get(text(item.known)) ?? [];
    unclaimed.set(text(item.known), equals);
    equals.push(item);
  }
  let hasNewItems = false as boolean;
  const merged = values.map((value, at) => {
    // The list may be a tuple, in which the position decides the type of a number.
    const isPositional = isInPlace && (typeof value !== "object" || value === null);
    const origin = marks[at] ?? (isPositional ? old[at] : unclaimed.get(text(tag(value)))?.pop());
    if (origin) return merge(value, origin, true);
    hasNewItems ||= typeof value === "object";
    return merge(value, { stored: samples[isInPlace ? at : 0], known: undefined }, false);
  });
  if (hasNewItems && [...unclaimed.values()].flat().some(hasUnknownFields)) {
    throw new NotDone(
      "a list has lost an item with fields that the schema doesn't know, and has gained one that may be " +
        "its copy: copy items with `{ ...item }`, or remove and add them in separate updates",
    );
  }
  return merged;
}

/** A value that was read in order to be changed and written back. */
export class Original<T> {
  readonly value: T;
  readonly #codec: Codec<T>;
  readonly #part: Part;

  constructor(codec: Codec<T>, stored: Json) {
    this.#codec = codec;
    this.value = codec.decode(stored);
    this.#part = { stored, known: tag(this.value) };
    mark(this.value, this.#part);
  }

  /** Returns what to store in place of the original. */
  replacedBy(value: T): Json {
    this.#codec.encode(value);
    return merge(value, this.#part, true);
  }
}
