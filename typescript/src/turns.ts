import { happens, now, type Signals } from "./time.js";

interface Line {
  running: number;
  readonly waiting: Set<() => void>;
}

/** Lets a limited number of callers with the same key run at once, in the order of their arrival. */
export class Turns {
  readonly #lines = new Map<string, Line>();
  readonly #capacity: number;

  constructor(capacity = 1) {
    this.#capacity = capacity;
  }

  /** Returns the function that ends the caller's turn, or `undefined` if the turn didn't come by `until`. */
  async take(key: string, until = Infinity, signals?: Signals): Promise<(() => void) | undefined> {
    const line = this.#lines.get(key) ?? { running: 0, waiting: new Set() };
    this.#lines.set(key, line);
    const leave = (): void => {
      const [next] = line.waiting;
      if (next) {
        line.waiting.delete(next);
        next();
      } else if (--line.running === 0) {
        this.#lines.delete(key);
      }
    };
    if (line.running < this.#capacity) {
      line.running++;
      return leave;
    }
    let wake!: () => void;
    const turn = new Promise<void>((resolve) => line.waiting.add((wake = resolve)));
    let isServed = false;
    try {
      isServed = await happens(turn, until - now(), signals);
      return isServed ? leave : undefined;
    } finally {
      // Pass the turn on if it came just as the wait ended.
      if (!line.waiting.delete(wake) && !isServed) leave();
    }
  }
}
