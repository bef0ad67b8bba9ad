// Idempotency keys. A *writer* makes one write at a time and numbers them, so that the cluster only has to
// keep the record of its latest one.

import { randomUUID } from "node:crypto";
import type { Identity } from "./credentials.js";

export interface Writer {
  readonly id: string;
  number: number;
}

/** The state that the attempts of one write share. */
export class Write {
  /** Whether an attempt may have taken effect, or still can. */
  isInDoubt = false;
  /** Keys are scoped to the credentials, so all attempts must use the same ones. */
  identity: Identity | undefined;
  #key: string | undefined;
  #writer: Writer | undefined;

  constructor(
    /** The client's idle writers, or `undefined` if the route keeps no records that numbers could save. */
    private readonly idle: Writer[] | undefined,
    /** Runs before each attempt, and throws to prevent it. */
    readonly check: () => void,
  ) {}

  /** Returns the key for the next attempt. A write that is still waiting for its first has no writer. */
  nextKey(): string {
    // An earlier attempt may still be on its way, and only its record can stop it at an older gateway.
    if (this.isInDoubt) this.#writer = undefined;
    if (this.#key !== undefined) return this.#key;
    if (!this.idle) return (this.#key = randomUUID());
    const writer = (this.#writer = this.idle.pop() ?? { id: randomUUID(), number: 0 });
    // The random part keeps a restored copy of this process from getting the original's response.
    return (this.#key = `atomix-numbered:${writer.id}:${++writer.number}:${randomUUID()}`);
  }

  /** Abandons all writers, because a copy of this process uses them too. */
  renumber(): void {
    this.idle?.splice(0);
    this.#key = this.#writer = undefined;
  }

  /** Lets another write use the writer, once the outcome is known. Any further attempt is a new write. */
  settle(): void {
    if (this.#writer) this.idle?.push(this.#writer);
    this.#key = this.#writer = undefined;
    this.isInDoubt = false;
  }
}
