import { AtomixError, Lost, messageOf } from "../errors.js";
import type { CallOptions, Link } from "../link.js";
import { POLL_TIME } from "../net/transport.js";
import { checkFunction, Guard } from "../sessions/guard.js";
import { Holding, sharedController, slotOf } from "../sessions/holding.js";
import { underGuard } from "../sessions/scope.js";
import { CLOSING_TIME, type Session } from "../sessions/session.js";
import { onGuardLoss, type StopOptions, untilStopped } from "../sessions/stopping.js";
import { isShortage } from "../tasks/failures.js";
import { duration, happens, ignore, now, onAbort, sleep } from "../time.js";
import { Codec, type Schema } from "../values/codec.js";
import type { Wire } from "../wire.js";
import { Handle } from "./handle.js";

/** The longest pause before a handler that keeps returning is started again. */
const MAX_BACKOFF = 10_000;

export interface MemberOptions<V> extends StopOptions {
  /** Identifies this instance across restarts, as its pod's name does. */
  name: string;
  /** What other clients see about this member, such as its address. */
  data?: V | undefined;
  /** The version of your service, which lets the cluster recognize a deployment. */
  release?: string | undefined;
  /** How long the cluster keeps this member's shards for it while it restarts. The default is 10 seconds. */
  grace?: number | undefined;
  /** How long a handler has to return once its shard is `stopping`. The default is 5 seconds. */
  stopTimeout?: number | undefined;
  /** Whether to keep the shards for the `grace` period after a stop, instead of handing them over. */
  restart?: boolean | undefined;
}

export interface ShardOwner<V> {
  shard: number | string;
  member: string;
  token: bigint;
  data: V | undefined;
}

/** One part of the work, which only your handler owns. Like a lock, it fences the handler's writes. */
export class Shard extends Guard {
  readonly #stopping = sharedController();

  get id(): number | string {
    return this.holding.grant?.shard as number | string;
  }

  /** Aborts when the shard has to move or is lost. Your handler should then save its progress and return. */
  get stopping(): AbortSignal {
    return this.#stopping.signal;
  }

  /** Returns whether a key belongs to this shard. */
  contains(key: string): boolean {
    const count = this.holding.grant?.shard_count;
    if (!count) return key === this.id;
    // This is the jump consistent hash of the key's FNV-1a hash.
    let state = 0xcbf29ce484222325n;
    for (const byte of Buffer.from(key)) state = BigInt.asUintN(64, (state ^ BigInt(byte)) * 0x100000001b3n);
    let shard = 0;
    for (
      let next = 0;
      next < count;
      next = Math.floor((shard + 1) * (2 ** 31 / Number((state >> 33n) + 1n)))
    ) {
      shard = next;
      state = BigInt.asUintN(64, state * 2862933555777941757n + 1n);
    }
    return shard === this.id;
  }

  /** @internal */
  stop(timeout: number): void {
    if (this.stopping.aborted) return;
    this.#stopping.abort();
    void sleep(timeout, [], true).then(() =>
      this.holding.lose("its handler didn't return within `stopTimeout`"),
    );
  }
}

/** Divides long-running work, such as one loop for each tenant, among the instances of a service. */
export class Shards<V> extends Handle {
  readonly #layout: number | readonly string[];
  readonly #codec: Codec<V>;

  /** @internal */
  constructor(link: Link, path: string, layout: number | readonly string[], schema?: Schema<V>) {
    super(link, path);
    this.#layout = layout;
    this.#codec = new Codec(this.path, schema);
  }

  /** Joins as a member, and runs `handler` for each shard that it gets. It rejoins if its session is lost. */
  async work(handler: (shard: Shard) => unknown, options: MemberOptions<V>): Promise<void> {
    checkFunction(handler);
    const { name, data, release, grace = 10_000, stopTimeout = 5000 } = options;
    const body = {
      name,
      release,
      layout: this.#layout,
      data: data === undefined ? undefined : this.#codec.encode(data),
      grace_ms: duration("grace", grace),
      stop_timeout_ms: duration("stopTimeout", stopTimeout),
    };
    await untilStopped(this.link, options, async (stopping) => {
      const member = new Member(this, handler, stopping.signal, stopTimeout);
      const forget = onGuardLoss(() => member.loseAll("its member lost the guard that it runs under"));
      await member.run(body).catch((error: unknown) => stopping.abort(error));
      await member.leave(options.restart ?? false);
      forget();
    });
  }

  /** Returns who owns the shard that a key belongs to, if anyone does. */
  async ownerOf(key: string, options: CallOptions = {}): Promise<ShardOwner<V> | undefined> {
    const reply = await this.link.get(`shards/owner${this.path}`, { key }, options, "not-found");
    if (!reply.isOk) return undefined;
    const { shard, member, token, data } = reply.as("ShardOwner");
    const decoded = data === null ? undefined : this.#codec.decode(data);
    return { shard: shard as number | string, member, token: BigInt(token), data: decoded };
  }

  /** Changes the number of shards, or the list of their names, for all members. */
  async setLayout(layout: number | readonly string[], options: CallOptions = {}): Promise<void> {
    await this.link.write(
      { method: "PUT", route: `shards/layout${this.path}`, body: layout },
      options,
      ignore,
    );
  }
}

class Member {
  readonly #link: Link;
  readonly #path: string;
  /** The running handlers. */
  readonly #shards = new Map<Shard, Promise<void>>();
  readonly #backoffs = new Map<number | string, number>();
  #membership: Holding | undefined;

  constructor(
    { link, path }: Handle,
    private readonly handler: (shard: Shard) => unknown,
    private readonly stopping: AbortSignal,
    private readonly stopTimeout: number,
  ) {
    this.#link = link;
    this.#path = path;
  }

  /** Throws when the member has to stop. */
  async run(body: object): Promise<never> {
    for (;;) {
      try {
        const membership = (this.#membership = new Holding("shard-member", this.#path, undefined, body));
        await this.#link.grants.acquire(membership, Infinity, [this.stopping]);
        // Only the shards depend on the clock. If the session survives an outage, so does the membership.
        membership.end();
        if (membership.session) await this.#follow(membership.session);
      } catch (error) {
        if (!(error instanceof AtomixError) || !["full", "session-ended"].includes(error.code ?? ""))
          throw error;
        this.#link.transport.warnRarely(
          `the shard member at ${this.#path} will join again: ${error.message}`,
        );
        await sleep(error.code === "full" ? 5000 : 0, [this.stopping]);
      }
    }
  }

  loseAll(cause: string): void {
    for (const { holding } of this.#shards.keys()) holding.lose(cause);
  }

  async leave(isRestart: boolean): Promise<void> {
    const membership = this.#membership;
    const session = membership?.grant && !membership.session?.isEnded ? membership.session : undefined;
    // For a handoff, leave first, so that each shard moves as soon as its own handler returns.
    if (membership && !isRestart) void session?.giveBack(membership);
    for (const shard of this.#shards.keys()) shard.stop(this.stopTimeout);
    await happens(Promise.all(this.#shards.values()), this.stopTimeout);
    // A handler that is late may be in the middle of a step that relies on the shard's validity.
    const validUntil = Math.max(0, ...[...this.#shards.keys()].map(({ holding }) => holding.validUntil));
    await happens(Promise.all(this.#shards.values()), validUntil - now());
    if (!membership || !session) return;
    const query = { grant: membership.grant?.grant, restart: true };
    const restart = { method: "DELETE", route: `shards/members${this.#path}`, query } as const;
    await happens(session.giveBack(membership, () => session.insist(restart)).catch(ignore), CLOSING_TIME);
    await session.close();
  }

  async #follow(session: Session): Promise<void> {
    let after: string | undefined;
    let newest = 0;
    while (!session.isEnded) {
      const wait = (): number => Math.min(3000, session.validity / 3);
      const request = { method: "POST", route: `shards/poll${this.#path}`, query: { after }, wait } as const;
      const reply = await this.#link.persist(() =>
        session.send({ ...request, signals: [this.stopping] }, now() + POLL_TIME),
      );
      const { shards, lost, state, version } = reply.as("OwnedShards");
      if (state === "left") throw new Lost(`the member was removed from the shards at ${this.#path}`);
      if (state === "standby")
        this.#link.transport.warnRarely(`another process has this member's name at ${this.#path}`);
      const fresh = shards.filter(({ grant }) => grant > newest);
      // If the response was delayed, a new shard might expire before the next renewal.
      if (fresh.some(({ valid_for_ms }) => reply.sent + valid_for_ms - now() < session.validity / 3))
        continue;
      const owned = new Map(shards.map((grant) => [slotOf(grant), grant]));
      for (const shard of this.#shards.keys()) {
        const grant = shard.holding.session === session ? owned.get(shard.holding.slot) : undefined;
        if (!grant) shard.holding.lose("the cluster has taken it away");
        else if (grant.is_stopping) shard.stop(this.stopTimeout);
      }
      for (const grant of [...fresh, ...lost.filter(({ grant }) => grant > newest)]) {
        this.#receive(session, grant, reply.sent);
        newest = Math.max(newest, grant.grant);
      }
      after = version;
    }
  }

  #receive(session: Session, grant: Wire["Grant"] | Wire["LostGrant"], sent: number): void {
    const holding = new Holding("shard", this.#path);
    holding.slot = slotOf(grant);
    session.add(holding);
    holding.confirm({ valid_for_ms: 0, ...grant }, sent);
    if (holding.loss() ?? holding.grant?.is_stopping) {
      void session.giveBack(holding);
      return;
    }
    const shard = new Shard(holding);
    onAbort([holding.signal], () => shard.stop(0));
    this.#shards.set(
      shard,
      this.#serve(session, shard).finally(() => this.#shards.delete(shard)),
    );
  }

  async #serve(session: Session, shard: Shard): Promise<void> {
    const { holding } = shard;
    const pause = this.#backoffs.get(shard.id) ?? 0;
    const began = now() + pause;
    let failure: string | undefined;
    try {
      await sleep(pause, [shard.stopping]);
      await underGuard({ link: this.#link, holding }, () => this.handler(shard));
    } catch (error) {
      const isStop = shard.stopping.aborted && error instanceof Error && error.name === "AbortError";
      if (!isStop && !holding.loss()) {
        this.#link.transport.warn(
          `the handler of shard ${shard.id} at ${this.#path} failed: ${messageOf(error)}`,
        );
        // The handler would run into a full quota on any other member too.
        if (!isShortage(error)) failure = messageOf(error).slice(0, 1024).toWellFormed();
      }
    }
    const doubled = now() - began > MAX_BACKOFF ? 0 : 2 * pause;
    if (shard.stopping.aborted) this.#backoffs.delete(shard.id);
    else this.#backoffs.set(shard.id, Math.min(Math.max(doubled, 100), MAX_BACKOFF));
    if (failure !== undefined) {
      const request = { route: `shards/fail${this.#path}`, query: { grant: holding.grant?.grant } };
      await session.insist({ method: "POST", ...request, body: { error: failure } }).catch(ignore);
    }
    await this.#link.grants.release(holding);
  }
}
