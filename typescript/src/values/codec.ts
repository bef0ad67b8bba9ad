import type { StandardSchemaV1 } from "@standard-schema/spec";
import { ResultLost, Undecodable } from "../errors.js";
import { ignore } from "../time.js";
import { fieldsOf, type Json, tag, untag } from "./tagged.js";

/**
 * A [Standard Schema](https://standardschema.dev) validator, such as one from Zod, Valibot or ArkType.
 *
 * A handle checks each value that it reads or writes. It rejects a write that the schema would change when it
 * is read, so convert values before you write them. The validation must be synchronous.
 */
export type Schema<T> = StandardSchemaV1<unknown, T>;

/**
 * Returns whether a value that was written is read back, apart from the fields that a schema adds or hides.
 */
function survives(written: Json, read: Json): boolean {
  if (Array.isArray(written) && Array.isArray(read)) {
    return written.length === read.length && written.every((item, at) => survives(item, read[at] ?? null));
  }
  const [before, after] = [fieldsOf(written), fieldsOf(read)];
  if (!before || !after) return JSON.stringify(written) === JSON.stringify(read);
  return [...before].every(([name, { value }]) => survives(value, (after.get(name) ?? { value }).value));
}

/** Converts between the application's values and tagged JSON. */
export class Codec<T> {
  readonly #schema: Schema<T> | undefined;
  readonly #path: string;

  constructor(path: string, schema?: Schema<T>) {
    if (schema !== undefined && !("~standard" in (Object(schema) as object))) {
      throw new TypeError(`the schema for ${path} must be a Standard Schema validator, such as one from Zod`);
    }
    this.#schema = schema;
    this.#path = path;
  }

  encode(value: T): Json {
    const json = tag(value);
    if (this.#schema && !survives(json, tag(this.#validate(json, TypeError)))) {
      throw new TypeError(`the schema for ${this.#path} would change this value whenever it is read`);
    }
    return json;
  }

  decode(json: unknown): T {
    return this.#validate((json ?? null) as Json, Undecodable);
  }

  /** Decodes the result of a write, which has taken effect even if this fails. */
  decodeResult(json: unknown): T {
    try {
      return this.decode(json);
    } catch (error) {
      // The schema's own error may quote the value.
      const cause = error instanceof Undecodable ? error.message : `the schema for ${this.#path} has failed`;
      throw new ResultLost(`the write took effect, but ${cause}`);
    }
  }

  #validate(json: Json, Failure: new (message: string) => Error): T {
    const value = untag(json);
    if (!this.#schema) return value as T;
    const result = this.#schema["~standard"].validate(value);
    if ("then" in result) {
      result.catch(ignore);
      throw new TypeError(`the schema for ${this.#path} must validate synchronously, and must not throw`);
    }
    if (!result.issues) return result.value;
    // An issue's message may quote the value, so only name the field.
    const names = result.issues[0]?.path?.map((part) => String(typeof part === "object" ? part.key : part));
    const place = names?.length ? ` in the field ${JSON.stringify(names.join("."))}` : "";
    throw new Failure(`a value for ${this.#path} doesn't match the handle's schema${place}`);
  }
}

/** Converts a map's keys, or the values of a set or multimap, which the cluster stores as keys. */
export class KeyCodec<T> extends Codec<T> {
  override encode(key: T): Json {
    const json = super.encode(key);
    if (typeof json === "object" && JSON.stringify(json).includes('{"$bytes":')) {
      throw new TypeError(
        "bytes in a key or a set are read back as an array of numbers, so pass such an array",
      );
    }
    return json;
  }
}
