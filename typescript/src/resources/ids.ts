import type { CallOptions } from "../link.js";
import { happens, ignore } from "../time.js";
import { Handle } from "./handle.js";

/** Hands out unique 64-bit IDs. A handle reserves them in blocks, so you should keep it. */
export class IdGenerator extends Handle {
  #next = 0n;
  #end = 0n;
  #reserving: Promise<void> | undefined;

  /** Returns an ID that is higher than this handle's earlier ones. The IDs have gaps. */
  async next({ signal }: CallOptions = {}): Promise<bigint> {
    while (this.#next === this.#end) {
      this.#reserving ??= this.#reserve().finally(() => (this.#reserving = undefined));
      this.#reserving.catch(ignore);
      await happens(this.#reserving, Infinity, [signal]);
    }
    return this.#next++;
  }

  async #reserve(): Promise<void> {
    // This isn't sent as a write, because a block that nobody receives has no effect.
    const request = { method: "POST", route: `ids/next${this.path}`, isBackground: true } as const;
    const { first, count } = (await this.link.transport.send(request)).as("IdBlock");
    this.#next = BigInt(first);
    this.#end = this.#next + BigInt(count);
  }
}
