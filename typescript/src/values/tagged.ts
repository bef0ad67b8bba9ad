// Tagged JSON, in which the HTTP API carries the values that plain JSON can't represent. A *tag* is an object
// whose only key starts with `$`, such as `{"$bytes": "/wA="}`.

import { types } from "node:util";
import { Undecodable } from "../errors.js";

export type Json = null | boolean | number | string | Json[] | { [name: string]: Json };

/** A field of a stored object. Its key is only different from its name if it isn't a string. */
export type Fields = Map<string, { key: Json; value: Json }>;

/** Deeper values are rejected by the servers, or contain themselves. */
const MAX_DEPTH = 128;

export function isPlainObject(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  // Test runners have several realms, each with its own `Object.prototype`.
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

export function tagOf(json: Json): [name: string, content: Json] | undefined {
  if (typeof json !== "object" || json === null || Array.isArray(json)) return undefined;
  const entries = Object.entries(json);
  return entries.length === 1 && entries[0]?.[0].startsWith("$") ? entries[0] : undefined;
}

export function floatText(value: number): string {
  if (Object.is(value, -0)) return "-0.0";
  return String(value).replace("Infinity", "inf");
}

/** Returns an object with these fields, in a form that can't be mistaken for a tag. */
export function objectOf(entries: [string, Json][]): Json {
  const looksLikeTag = entries.length === 1 && entries[0]?.[0].startsWith("$");
  return looksLikeTag ? { $map: entries } : Object.fromEntries(entries);
}

function unstorable(what: string): TypeError {
  const storable = "plain objects, arrays, strings, numbers, bigints, booleans, null and Uint8Arrays";
  return new TypeError(`can't store ${what}, because it wouldn't be read back the same: use ${storable}`);
}

/** Converts an application's value. Throws a `TypeError` if reading it back would give something else. */
export function tag(value: unknown, depth = 0): Json {
  switch (typeof value) {
    case "boolean":
      return value;
    case "string":
      if (!value.isWellFormed()) throw new TypeError("can't store a string that has a lone surrogate");
      return value;
    case "number": {
      const isPlain = Number.isInteger(value) ? Number.isSafeInteger(value) : Number.isFinite(value);
      return isPlain && !Object.is(value, -0) ? value : { $f64: floatText(value) };
    }
    case "bigint":
      if (value < -(2n ** 127n) || value >= 2n ** 128n)
        throw new TypeError("can't store a bigint over 128 bits");
      return Number.isSafeInteger(Number(value)) ? Number(value) : { $int: String(value) };
    case "object":
      break;
    default:
      throw unstorable(value === undefined ? "undefined" : `a ${typeof value}`);
  }
  if (value === null) return null;
  if (depth > MAX_DEPTH)
    throw new TypeError("can't store a value that contains itself or is nested so deeply");
  if (Array.isArray(value)) return Array.from(value, (item) => tag(item, depth + 1));
  if (types.isUint8Array(value)) {
    return { $bytes: Buffer.from(value.buffer, value.byteOffset, value.length).toString("base64") };
  }
  if (!isPlainObject(value)) throw unstorable(`an instance of ${value.constructor.name}`);
  const entries = Object.entries(value).filter(([, item]) => item !== undefined);
  return objectOf(entries.map(([name, item]) => [tag(name) as string, tag(item, depth + 1)]));
}

/** Returns the fields of a stored object or map, or `undefined` for anything else. */
export function fieldsOf(json: Json | undefined): Fields | undefined {
  if (!isPlainObject(json)) return undefined;
  const [name, content] = tagOf(json) ?? [];
  if (name !== undefined && name !== "$map") return undefined;
  const pairs = (content ?? Object.entries(json)) as [Json, Json][];
  const nameOf = (key: Json): string => {
    const [kind, digits] = tagOf(key) ?? [];
    return typeof key === "string" ? key : kind === "$int" ? (digits as string) : JSON.stringify(key);
  };
  const fields = new Map(pairs.map(([key, value]) => [nameOf(key), { key, value }]));
  if (fields.size < pairs.length) {
    throw new Undecodable('a stored value has keys that JavaScript would merge, such as 7 and "7"');
  }
  return fields;
}

/** Converts a stored value for the application. */
export function untag(json: Json): unknown {
  if (typeof json !== "object" || json === null) return json;
  if (Array.isArray(json)) return json.map(untag);
  const [name, content = null] = tagOf(json) ?? [];
  switch (name) {
    case undefined:
      return Object.fromEntries(Object.entries(json).map(([field, item]) => [field, untag(item)]));
    case "$map":
      return Object.fromEntries([...(fieldsOf(json) ?? [])].map(([field, it]) => [field, untag(it.value)]));
    case "$bytes":
      return new Uint8Array(Buffer.from(content as string, "base64"));
    case "$int":
      return BigInt(content as string);
    case "$f32":
    case "$f64":
      return Number((content as string).replace("inf", "Infinity"));
    default:
      return untag(content);
  }
}
