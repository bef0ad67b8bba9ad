// A session, and the requests that acquire and release its grants.

import { AtomixError, Lost, Unavailable } from "../errors.js";
import type { Reply, Request } from "../net/request.js";
import { ATTEMPT_TIME, POLL_TIME, type Transport } from "../net/transport.js";
import { fromStamp, ignore, now, sleep } from "../time.js";
import type { Wire } from "../wire.js";
import { Exchanges } from "./exchanges.js";
import { Holding, slotOf } from "./holding.js";
import type { Report } from "./renewal-thread.js";
import type { Renewer } from "./renewer.js";

/** The longest that a caller waits for a grant to be released, or for a session to close. */
export const CLOSING_TIME = 3000;

const ROUTES: Record<Wire["GrantKind"], string> = {
  lock: "locks/holder",
  permits: "semaphores/holder",
  leadership: "elections/leader",
  membership: "groups/members",
  item: "queues/take",
  task: "tasks/take",
  "shard-member": "shards/members",
  shard: "shards/holder",
};

export class Session {
  /** A holding keeps its slot until it is released, or the next caller could receive the old grant. */
  readonly holdings = new Map<string, Holding>();
  readonly exchanges = new Exchanges((request, deadline) => this.send(request, deadline));
  readonly cluster: string | undefined;
  validity: number;
  validUntil: number;
  isEnded = false;
  /** Why the latest renewal failed. */
  obstacle: string | undefined;
  readonly #id: string;
  #lastUse = now();
  #renewing: Promise<void> | undefined;
  #isListening = false;
  #lost: Wire["LostGrant"][] = [];
  /** The numbers of the grants that the previous renewal listed, but that no caller was holding. */
  #strays = new Set<number>();

  constructor(
    private readonly transport: Transport,
    private readonly renewer: Renewer,
    opened: Reply,
    /** Receives each task that was running when the session ended. */
    private readonly onSurvival: (task: Holding) => void,
  ) {
    const { session, cluster, valid_for_ms } = opened.as("OpenedSession");
    this.#id = session;
    this.cluster = cluster ?? undefined;
    this.validity = valid_for_ms;
    this.validUntil = opened.sent + valid_for_ms;
    renewer.add(session, opened.sent, valid_for_ms, (report) => this.#receive(report));
  }

  async send(request: Request, deadline?: number): Promise<Reply> {
    const headers = { ...request.headers, "atomix-session": this.#id };
    try {
      const attemptTime = Math.min(ATTEMPT_TIME, this.validity / 5);
      return await this.transport.send({ ...request, headers }, deadline, attemptTime);
    } catch (error) {
      if (error instanceof AtomixError && error.code === "session-ended") this.#end();
      throw error;
    }
  }

  /** Returns the request that acquires a grant. Repeating it returns the same grant. */
  asking({ kind, path, query, body, key }: Holding): Request {
    return {
      method: kind === "task" ? "POST" : "PUT",
      route: ROUTES[kind] + path,
      query,
      body,
      headers:
        kind === "membership" ? {} : { "idempotency-key": key, ...(kind === "task" && { prefer: "steps" }) },
      accept: ["held", "already-held", "lost", "refused", "waiting-period"],
    };
  }

  add(holding: Holding): void {
    this.holdings.set(holding.slot, holding);
    holding.session = this;
  }

  forget(holding: Holding): void {
    if (this.holdings.get(holding.slot) === holding) this.holdings.delete(holding.slot);
    this.#lastUse = now();
  }

  /**
   * Withdraws a request or releases a grant, or runs `report` instead. This continues in the background
   * throughout any outage.
   */
  giveBack(holding: Holding, report?: () => Promise<unknown>): Promise<void> {
    const work = async (): Promise<void> => {
      holding.end();
      if (holding.writes.size > 0) await Promise.allSettled(holding.writes);
      try {
        await (report ? report() : this.release(holding));
      } catch (error) {
        const isLost = report && (error instanceof Lost || this.isEnded);
        if (isLost) holding.lose("the cluster had taken it away before its result arrived", true);
        if (report) throw error;
      } finally {
        this.forget(holding);
      }
    };
    return (holding.returning ??= work());
  }

  async release(holding: Holding): Promise<void> {
    const { kind, path } = holding;
    let grant = holding.grant?.grant;
    if (kind === "task") {
      // The cluster may have assigned a task whose response never arrived. Asking again reveals it.
      const reply = grant === undefined ? await this.insist(this.asking(holding)) : undefined;
      if (reply?.status === 200) grant = reply.as("Grant").grant;
      const body = holding.isSpent ? { error: "its only attempt was interrupted" } : undefined;
      const route = `tasks/${body ? "fail" : "release"}${path}`;
      if (grant !== undefined) await this.insist({ method: "POST", route, query: { grant }, body });
      return;
    }
    // A delayed request may have acquired the grant or changed its number, which the error then contains.
    const request = { method: "DELETE", route: ROUTES[kind] + path, accept: ["refused", "held"] } as const;
    do grant = (await this.insist({ ...request, query: { grant } })).problem?.grant;
    while (grant !== undefined);
  }

  /** Retries a request until it succeeds, it fails permanently or the session ends. */
  async insist(request: Request): Promise<Reply> {
    for (;;) {
      try {
        return await this.send({ ...request, isBackground: true }, now() + this.validity);
      } catch (error) {
        if (this.isEnded || !(error instanceof Unavailable)) throw error;
      }
    }
  }

  catchUp(): void {
    this.renewer.catchUp();
  }

  /** Renews the session ahead of schedule, to find out what it still holds. */
  async renew(isBackground = false): Promise<void> {
    try {
      const reply = await this.send({ method: "PUT", route: "sessions/current", isBackground });
      this.#apply(reply.as("Renewal"), reply.sent);
    } catch (error) {
      if (!this.isEnded) throw error;
    }
  }

  renewSoon(): void {
    this.#renewing ??= this.renew(true)
      .catch(ignore)
      .then(() => sleep(100, [], true))
      .finally(() => (this.#renewing = undefined));
  }

  /** Finds out promptly when a task is aborted. This is only a shortcut, because renewals report that too. */
  listenForLosses(): void {
    // The news of a task's loss may have overtaken the task.
    this.#applyLosses(this.#lost);
    if (!this.#isListening) void this.#listen();
  }

  /** Closes the session, which releases its grants. If the request fails, the session expires instead. */
  async close(isBackground = false): Promise<void> {
    for (const holding of this.holdings.values()) holding.lose("its client was closed");
    this.#end();
    const request = { method: "DELETE", route: "sessions/current", isBackground } as const;
    await this.send(request, now() + CLOSING_TIME).catch(ignore);
  }

  async #listen(): Promise<void> {
    const isRunning = (it: Holding): boolean => it.kind === "task" && !!it.grant && !it.isEnded && !it.loss();
    this.#isListening = true;
    while (!this.isEnded && [...this.holdings.values()].some(isRunning)) {
      const query = { known: this.#lost.map(({ grant }) => grant).join(",") || undefined };
      const wait = (): number => Math.min(POLL_TIME, this.validity);
      const request = { method: "GET", route: "sessions/current/losses", query, wait } as const;
      try {
        this.#lost = (await this.send({ ...request, isBackground: true }, now() + 2 * POLL_TIME)).as(
          "Losses",
        ).lost;
        this.#applyLosses(this.#lost);
      } catch (error) {
        if (!(error instanceof Unavailable)) await sleep(POLL_TIME, [], true);
      }
    }
    this.#isListening = false;
  }

  #applyLosses(lost: Wire["LostGrant"][]): void {
    for (const loss of lost) {
      const holding = this.holdings.get(slotOf(loss));
      if (holding?.grant?.grant === loss.grant) holding.lose(`the cluster reports it as ${loss.cause}`);
    }
  }

  #receive(report: Report): void {
    if ("renewal" in report) {
      this.#apply(report.renewal, fromStamp(report.sent));
      if (this.holdings.size === 0 && now() > this.#lastUse + this.validity) void this.close(true);
      return;
    }
    this.obstacle = report.obstacle;
    const isDenied = report.code === "unauthenticated" || report.code === "forbidden";
    if (report.code === "session-ended" || (isDenied && now() > this.validUntil)) this.#end(report.obstacle);
  }

  #apply({ valid_for_ms, grants, lost }: Wire["Renewal"], sent: number): void {
    this.validity = valid_for_ms;
    this.validUntil = Math.max(this.validUntil, sent + valid_for_ms);
    this.obstacle = undefined;
    this.#applyLosses(lost);
    const listed = new Map(grants.map((grant) => [slotOf(grant), grant]));
    const identity = (it?: Wire["Grant"]): string => `${it?.token ?? ""} ${it?.member ?? ""}`;
    for (const holding of this.holdings.values()) {
      if (holding.arrived > sent) continue;
      const grant = listed.get(holding.slot);
      if (grant && identity(grant) === identity(holding.grant)) holding.confirm(grant, sent);
      else if (!holding.isCompleting) holding.lose("the cluster reports it as withdrawn");
    }
    // A delayed request can acquire a grant after its caller has given up. A grant that is listed only once
    // was probably released while the renewal was on its way. A shard's member learns of it by polling.
    const strays = [...grants, ...lost.filter(({ kind }) => kind === "task")].filter(
      (grant) => grant.kind !== "shard" && !this.holdings.has(slotOf(grant)),
    );
    for (const grant of strays.filter(({ grant }) => this.#strays.has(grant))) {
      const stray = new Holding(grant.kind, grant.path);
      Object.assign(stray, { slot: slotOf(grant), grant, isEnded: true });
      this.add(stray);
      void this.giveBack(stray);
    }
    this.#strays = new Set(strays.map(({ grant }) => grant));
  }

  #end(cause = "its session expired or was ended by an operator"): void {
    if (this.isEnded) return;
    this.isEnded = true;
    this.renewer.remove(this.#id);
    for (const holding of this.holdings.values()) {
      if (!holding.grant) continue;
      holding.lose(cause);
      if (holding.grant.task) this.onSurvival(holding);
    }
  }
}
