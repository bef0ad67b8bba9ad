// Locks, semaphores, elections and groups.

import type { CallOptions, Link } from "../link.js";
import { Grant, Guard, hold, type WaitOptions } from "../sessions/guard.js";
import { Holding } from "../sessions/holding.js";
import { Codec, type Schema } from "../values/codec.js";
import type { Wire } from "../wire.js";
import { Handle } from "./handle.js";
import { type Watch, watchStates } from "./watch.js";

/** A lock that excludes all other callers, including those in this process. It isn't reentrant. */
export class Lock extends Handle {
  /**
   * Waits for the lock, runs `work` while holding it, and returns the result. Once the lock is lost, the
   * cluster rejects the writes of `work` and of everything that it has started.
   *
   * @throws NotAcquired if the `timeout` passed first. With a `timeout` of 0, the call doesn't wait.
   * @throws Lost if the lock was lost before `work` had finished.
   */
  async run<T>(work: (guard: Guard) => T | Promise<T>, options: WaitOptions = {}): Promise<T> {
    return hold(this.link, new Guard(new Holding("lock", this.path)), work, options);
  }

  /**
   * Like `run`, but shares the lock with other callers of this method. A shared lock has no fencing token.
   */
  async runShared<T>(work: (grant: Grant) => T | Promise<T>, options: WaitOptions = {}): Promise<T> {
    return hold(this.link, new Grant(new Holding("lock", this.path, { shared: true })), work, options);
  }
}

/** Limits how many callers in the cluster do something at once. */
export class Semaphore extends Handle {
  readonly #permits: number | undefined;

  /** @internal */
  constructor(link: Link, path: string, permits: number | undefined) {
    super(link, path);
    this.#permits = permits;
  }

  /**
   * Like `Lock.run`, but holds `count` permits. These have no fencing token, so the client stops sending
   * writes once they are lost, but the cluster can't reject a late one.
   */
  async run<T>(
    work: (grant: Grant) => T | Promise<T>,
    options: WaitOptions & { count?: number | undefined } = {},
  ): Promise<T> {
    const holding = new Holding("permits", this.path, { permits: this.#permits, count: options.count ?? 1 });
    return hold(this.link, new Grant(holding), work, options);
  }

  async available(options: CallOptions = {}): Promise<number> {
    const reply = await this.link.get(`semaphores/permits${this.path}`, {}, options, "not-found");
    // The cluster deletes a semaphore that nobody uses.
    return reply.isOk ? reply.as("PermitCounts").available : (this.#permits ?? 0);
  }

  /**
   * Changes the number of permits for all clients, and returns the previous one. No holder loses a permit.
   */
  async setPermits(permits: number, options: CallOptions = {}): Promise<number> {
    const request = { method: "PUT", route: `semaphores/permits${this.path}`, body: permits } as const;
    return this.link.write(request, options, (reply) => reply.as("Resized").previous);
  }
}

export interface JoinOptions<V> extends WaitOptions {
  /** What other clients see about this one, such as its address. */
  data?: V | undefined;
}

export interface Leader<V> {
  token: bigint;
  data: V | undefined;
}

/** Chooses one leader among its candidates, and lets any client see who that is. */
export class Election<V> extends Handle {
  readonly #codec: Codec<V>;

  /** @internal */
  constructor(link: Link, path: string, schema?: Schema<V>) {
    super(link, path);
    this.#codec = new Codec(this.path, schema);
  }

  /**
   * Like `Lock.run`, but runs `work` for one term as the leader. To run again after a loss, call it in a
   * loop.
   */
  async run<T>(work: (term: Guard) => T | Promise<T>, options: JoinOptions<V> = {}): Promise<T> {
    const body = { data: options.data === undefined ? undefined : this.#codec.encode(options.data) };
    return hold(this.link, new Guard(new Holding("leadership", this.path, undefined, body)), work, options);
  }

  async leader(options: CallOptions = {}): Promise<Leader<V> | undefined> {
    const reply = await this.link.get(`elections/leader${this.path}`, {}, options, "not-found");
    return reply.isOk ? this.#leader(reply.as("ElectedLeader")) : undefined;
  }

  /** Reports the current leader, and then each change. */
  async watch(options: CallOptions = {}): Promise<Watch<Leader<V> | undefined>> {
    const feed = await this.link.follow(`elections/events${this.path}`, {}, options);
    return watchStates(feed, ({ data }) => (data ? this.#leader(data as Wire["ElectedLeader"]) : undefined));
  }

  #leader({ token, data }: Wire["ElectedLeader"]): Leader<V> {
    return { token: BigInt(token), data: (data ?? null) === null ? undefined : this.#codec.decode(data) };
  }
}

export interface Member<V> {
  id: string;
  /** Only a member that has chosen its ID remains listed after its session has ended. */
  isAlive: boolean;
  data: V | undefined;
}

export class Membership extends Grant {
  get id(): string {
    return this.holding.grant?.member ?? "";
  }
}

/** Lists the running instances of a service. */
export class Group<V> extends Handle {
  readonly #codec: Codec<V>;

  /** @internal */
  constructor(link: Link, path: string, schema?: Schema<V>) {
    super(link, path);
    this.#codec = new Codec(this.path, schema);
  }

  /**
   * Joins the group for as long as `work` runs. A membership doesn't fence writes. To join again after a
   * loss, return when its `signal` is aborted, and call this method in a loop.
   */
  async run<T>(
    work: (membership: Membership) => T | Promise<T>,
    options: JoinOptions<V> & { id?: string | undefined } = {},
  ): Promise<T> {
    const body = {
      id: options.id,
      data: options.data === undefined ? undefined : this.#codec.encode(options.data),
    };
    return hold(
      this.link,
      new Membership(new Holding("membership", this.path, undefined, body)),
      work,
      options,
    );
  }

  async members(options: CallOptions = {}): Promise<Member<V>[]> {
    return this.#members((await this.link.get(`groups/members${this.path}`, {}, options)).as("GroupMembers"));
  }

  /** Reports the current members, and then the whole list after each change. */
  async watch(options: CallOptions = {}): Promise<Watch<Member<V>[]>> {
    const feed = await this.link.follow(`groups/events${this.path}`, {}, options);
    return watchStates(feed, ({ data }) => this.#members(data as Wire["GroupMembers"]));
  }

  #members({ members }: Wire["GroupMembers"]): Member<V>[] {
    return members.map(({ id, is_alive, data }) => ({
      id,
      isAlive: is_alive,
      data: data === null ? undefined : this.#codec.decode(data),
    }));
  }
}
