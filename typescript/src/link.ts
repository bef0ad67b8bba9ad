// What the handles of one client share, and the rules for their reads and writes.

import { AtomixError, Closed, Lost, messageOf, Unavailable, Unknown } from "./errors.js";
import { Feed } from "./net/feed.js";
import type { Query, Reply, Request } from "./net/request.js";
import { type ClientOptions, KEY_TIME, type Settings, settingsOf } from "./net/settings.js";
import { POLL_TIME, pollUntil, Transport } from "./net/transport.js";
import { Write, type Writer } from "./net/write.js";
import { Grants } from "./sessions/grants.js";
import { type Holding, sharedController } from "./sessions/holding.js";
import { currentGuards, currentTransactions, type Guarding } from "./sessions/scope.js";
import { ignore, now, type Signals } from "./time.js";
import { Turns } from "./turns.js";

export interface CallOptions {
  /**
   * Ends the call with the signal's reason. A write that may have taken effect fails with `Unknown` instead.
   */
  signal?: AbortSignal | undefined;
}

export interface WriteRequest extends Request {
  /** The most fences that the route accepts. */
  maxFences?: number;
  /** The tasks that the body completes. The cluster decides whether that is too late. */
  completes?: readonly Holding[];
  /** Whether the route keeps its own records instead of numbering writes. */
  hasPlainKey?: boolean;
  /** When the server stops waiting, if the request has a `wait`. */
  until?: number;
}

export const MAX_FENCES = 32;
const FENCED_ROUTES =
  /^(maps|values|numbers|queues|topics|transactions|tasks\/submit|journals\/(append|trim|advance))\b/;
/** The routes for which even a 0.2.0 gateway accepts one fence. */
const SINGLE_FENCE_ROUTES = /^(maps|values|numbers|queues|transactions)\b/;

function lost(cause: string, { method, route }: Request): Lost {
  return new Lost(`${cause}; ${method} ${route} changed nothing`, "not-done");
}

/**
 * Returns the fences with which to repeat a write that wasn't done, if its fences were at fault. Else throws.
 */
async function fencesAfter(error: unknown, request: Request, fences: Holding[]): Promise<Holding[]> {
  const code = error instanceof AtomixError ? error.code : undefined;
  const fewest = Number(SINGLE_FENCE_ROUTES.test(request.route));
  if (code === "malformed" && fences.length > fewest) {
    // A 0.2.0 gateway accepts fewer fences. Keep a lock's rather than a task's.
    return fences.toSorted((a, b) => Number(a.kind === "task") - Number(b.kind === "task")).slice(0, fewest);
  }
  if (code !== "fenced" || fences.length === 0) throw error;
  const sessions = new Set(fences.flatMap(({ session }) => session ?? []));
  await Promise.all(Array.from(sessions, (session) => session.renew()));
  const gone = fences.find((it) => it.loss() ?? (it.isEnded || it.isCompleting));
  if (gone) throw lost(gone.loss()?.message ?? `${gone.toString()} was already released`, request);
  // A resource that has seen too many different locks also rejects the fence of one that is still held.
  return [];
}

export class Link {
  readonly settings: Settings;
  readonly transport: Transport;
  readonly grants: Grants;
  /** Makes this client's updates of one entry take turns, so that they don't conflict. */
  readonly updates = new Turns();
  readonly #closing = sharedController();
  readonly #writers: Writer[] = [];
  /** For the cluster IDs of other clients' guards, whether they are the ID of this client's cluster. */
  readonly #isOwnCluster = new Map<string | undefined, boolean>();
  #closed: Promise<void> | undefined;

  constructor(options: ClientOptions) {
    const { logger = console } = options;
    this.settings = settingsOf(options);
    this.transport = new Transport(this.settings, (message) => logger.warn(`atomix: ${message}`));
    this.grants = new Grants(this.transport, this.closing);
  }

  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  /** Reads from a route. The reply is an error only if its code is in `accept`. */
  get(route: string, query: Query, { signal }: CallOptions, ...accept: string[]): Promise<Reply> {
    return this.transport.send({ method: "GET", route, query, accept, signals: [signal] });
  }

  follow(route: string, query: Query, { signal }: CallOptions): Promise<Feed> {
    return Feed.open(this.transport, route, query, [signal, this.closing]);
  }

  /** Repeats a call that is safe to repeat, for as long as the cluster is unavailable, or until `until`. */
  async persist<T>(call: () => Promise<T>, until = Infinity): Promise<T> {
    for (;;) {
      try {
        return await call();
      } catch (error) {
        if (!(error instanceof Unavailable) || now() >= until) throw error;
        this.transport.warnRarely(`still trying: ${error.message}`);
      }
    }
  }

  /** Long-polls a route until `isFinal` accepts a reply. Returns the last reply if `until` comes first. */
  async poll(
    route: string,
    query: Query,
    until: number,
    signals: Signals,
    isFinal: (reply: Reply) => boolean,
  ): Promise<Reply> {
    const request = { method: "GET", route, query, wait: pollUntil(until), signals } as const;
    const deadline = this.transport.deadlineOf(until);
    for (;;) {
      const send = (): Promise<Reply> =>
        this.transport.send(request, Math.min(deadline, now() + 3 * POLL_TIME));
      const reply = await this.persist(send, until);
      if (isFinal(reply) || now() >= until) return reply;
    }
  }

  checkOutsideTransaction(what: string): void {
    if (currentTransactions().some((it) => it.belongsTo(this))) {
      throw new TypeError(
        `${what} is inside a transaction's callback, but would take effect even if the transaction failed: ` +
          "use `handle.within(transaction)`, or move it out of the callback",
      );
    }
  }

  /** Sends a write that takes effect at most once, and only while the caller's guards are held. */
  async write<T>(request: WriteRequest, { signal }: CallOptions, parse: (reply: Reply) => T): Promise<T> {
    const name = `${request.method} ${request.route}`;
    this.checkOutsideTransaction(name);
    const scope = currentGuards().filter(({ holding }) => !request.completes?.includes(holding));
    if (scope.some((it) => it.holding.session?.cluster && this.#sharesCluster(it) === undefined)) {
      await this.#identifyCluster(scope, signal);
    }
    // A guard whose cluster remains unknown can't add its fence, but still stops the write once it is lost.
    const guards = scope.filter((it) => this.#sharesCluster(it) !== false).map(({ holding }) => holding);
    const maxFences = request.maxFences ?? (FENCED_ROUTES.test(request.route) ? MAX_FENCES : 0);
    const fencing = scope.filter((it) => it.holding.grant?.fence && this.#sharesCluster(it));
    let fences = fencing.map(({ holding }) => holding).slice(0, maxFences);
    const expires = now() + KEY_TIME;

    const write: Write = new Write(request.hasPlainKey ? undefined : this.#writers, () => {
      for (const holding of guards) {
        const loss = holding.loss();
        // If the write is in doubt, the cluster can tell us whether it came before the fence.
        if (loss && !(write.isInDoubt && fences.includes(holding)))
          throw write.isInDoubt ? loss : lost(loss.message, request);
      }
    });

    const send = async (signals: Request["signals"]): Promise<T> => {
      const fence = fences.map(({ grant }) => grant?.fence).join(",");
      const headers = fence ? { ...request.headers, "atomix-fence": fence } : request.headers;
      const deadline = Math.min(
        this.transport.deadlineOf(request.until ?? 0),
        request.wait ? Infinity : expires,
      );
      let reply;
      try {
        reply = await this.transport.send({ ...request, headers, signals, write }, deadline);
      } catch (error) {
        const code = error instanceof AtomixError ? error.code : undefined;
        if (write.isInDoubt) {
          const obstacle =
            now() < expires ? messageOf(error).replace(`${name}: `, "") : "it is too late to retry";
          const message = `${name} may have taken effect: ${obstacle}`;
          // Another `Unknown` would keep a loop that retries it from ever ending.
          if (retried && error instanceof Lost) throw new Lost(message);
          // Our own error would claim that nothing was done.
          const cause = error instanceof AtomixError ? undefined : error;
          throw new Unknown(message, { code, cause }, retry);
        }
        write.settle();
        fences = await fencesAfter(error, request, fences);
        return send(signals);
      }
      write.settle();
      return parse(reply);
    };

    let retried: Promise<T> | undefined;
    /** All callers share one retry and its outcome, unless that is still unknown. */
    const retry = (): Promise<T> =>
      (retried ??= Promise.resolve([])
        .then(send)
        .catch((error: unknown) => {
          if (error instanceof Unknown) retried = undefined;
          throw error;
        }));

    const sending = send([signal]);
    for (const holding of fences) {
      holding.writes.add(sending);
      sending.finally(() => holding.writes.delete(sending)).catch(ignore);
    }
    return await sending;
  }

  close(): Promise<void> {
    this.#closing.abort(new Closed("the client is closed"));
    return (this.#closed ??= this.grants.close().finally(() => this.transport.close()));
  }

  /** Returns whether a guard belongs to this client's cluster, or `undefined` if that is unknown. */
  #sharesCluster({ link, holding }: Guarding): boolean | undefined {
    const isNear = link === this || link.settings.urls.some((it) => this.settings.urls.includes(it));
    return isNear || this.#isOwnCluster.get(holding.session?.cluster);
  }

  /** This is repeated for each new ID, because a restore changes the ID of our own cluster too. */
  async #identifyCluster(scope: Guarding[], signal: AbortSignal | undefined): Promise<void> {
    const own = (await this.get("cluster/status", {}, { signal })).as("ClusterStatus").cluster;
    for (const { holding } of scope) {
      const cluster = holding.session?.cluster;
      if (own && cluster) this.#isOwnCluster.set(cluster, cluster === own);
    }
  }
}
