// Acquires grants, and assigns each one to a session.
//
// A session can have only one request for each lock. A second caller in this process therefore uses a second
// session, and any further ones wait locally behind it.

import { AtomixError, Closed, Unavailable } from "../errors.js";
import { POLL_TIME, pollUntil, type Transport } from "../net/transport.js";
import { happens, ignore, now, type Signals, sleep } from "../time.js";
import { Turns } from "../turns.js";
import type { Wire } from "../wire.js";
import type { Holding } from "./holding.js";
import { Renewer } from "./renewer.js";
import { CLOSING_TIME, Session } from "./session.js";

/** The most grants in one session. By default, a server allows twice as many. */
const SESSION_GRANTS = 512;
/** The longest that a caller who didn't get a grant waits for the cluster to withdraw its request. */
const WITHDRAWAL_TIME = 1000;
/** The most survived attempts in one request, which keeps its headers within the limits of proxies. */
const SURVIVALS_PER_REQUEST = 100;

/** Gives a holding the grant from a request that was sent at `sent`, unless that has to be repeated. */
function accept(session: Session, holding: Holding, grant: Wire["Grant"], sent: number): true | undefined {
  session.catchUp();
  const keptUntil = Math.max(sent + grant.valid_for_ms, grant.task ? session.validUntil : 0);
  // If the response was delayed, the grant might expire before the next renewal, so ask again.
  if (session.isEnded || keptUntil - now() < session.validity / 2) return undefined;
  holding.confirm(grant, sent);
  if (holding.kind === "task") session.listenForLosses();
  return true;
}

export class Grants {
  readonly #transport: Transport;
  readonly #renewer: Renewer;
  readonly #closing: AbortSignal;
  readonly #gates = new Turns();
  /** For each queue, the attempts that ended with a session. It would otherwise count them as crashes. */
  readonly #survivals = new Map<string, Set<string>>();
  #sessions: Session[] = [];
  #opening: Promise<void> | undefined;

  constructor(transport: Transport, closing: AbortSignal) {
    this.#transport = transport;
    this.#renewer = new Renewer(transport);
    this.#closing = closing;
  }

  /** Returns whether the grant was acquired by `until`. A request for a task ends after one empty poll. */
  async acquire(holding: Holding, until: number, signals: Signals): Promise<boolean> {
    const isTry = until <= now();
    const deadline = this.#transport.deadlineOf(until);
    signals = [...signals, this.#closing];
    // Callers that don't want to wait have their own line.
    const leave = await this.#gates.take(`${holding.slot} ${isTry}`, isTry ? deadline : until, signals);
    if (!leave) return false;
    try {
      for (;;) {
        try {
          const isAcquired = await this.#poll(holding, until, deadline, signals);
          if (isAcquired !== undefined) return isAcquired;
        } catch (error) {
          if (error instanceof Unavailable && now() < deadline) {
            this.#transport.warnRarely(`still waiting for ${holding.toString()}: ${error.message}`);
          } else if (!(error instanceof AtomixError && error.code === "session-ended")) {
            throw error;
          }
        }
      }
    } finally {
      const { grant, session } = holding;
      if (!grant && session?.isEnded === false) await happens(session.giveBack(holding), WITHDRAWAL_TIME);
      leave();
    }
  }

  /** Releases a grant, and waits briefly for the cluster to confirm that. */
  async release(holding: Holding): Promise<void> {
    holding.end();
    if (holding.session?.isEnded === false) await happens(holding.session.giveBack(holding), CLOSING_TIME);
  }

  async close(): Promise<void> {
    // The cluster won't accept the result of a task once its session is closed.
    const pending = [this.#opening];
    for (const session of this.#sessions.filter(({ isEnded }) => !isEnded)) {
      for (const holding of session.holdings.values()) {
        holding.lose("its client was closed");
        if (holding.grant?.task && (holding.isSpent || holding.returning))
          pending.push(session.giveBack(holding));
      }
    }
    await happens(Promise.allSettled(pending.filter((it) => it !== undefined)), CLOSING_TIME);
    await Promise.all(this.#sessions.filter(({ isEnded }) => !isEnded).map((session) => session.close()));
  }

  /** Sends one request. Returns `undefined` if it has to be repeated. */
  async #poll(
    holding: Holding,
    until: number,
    deadline: number,
    signals: Signals,
  ): Promise<boolean | undefined> {
    const session =
      holding.session?.isEnded === false ? holding.session : await this.#place(holding, deadline, signals);
    const survivals = holding.kind === "task" ? this.#survivals.get(holding.path) : undefined;
    if (holding.expectsTask && !survivals?.size) {
      const taking = session.exchanges.take(holding);
      await happens(taking, Infinity, signals);
      const taken = await taking;
      this.#closing.throwIfAborted();
      if (taken) return accept(session, holding, ...taken);
    }
    const request = { ...session.asking(holding), signals };
    if (holding.kind !== "membership") request.wait = pollUntil(until, Math.min(POLL_TIME, session.validity));
    const survived = [...(survivals ?? [])].slice(0, SURVIVALS_PER_REQUEST);
    if (survived.length > 0) request.headers = { ...request.headers, "atomix-survived": survived.join(",") };
    const reply = await session.send(request, Math.min(deadline, now() + 2 * POLL_TIME));
    for (const attempt of survived) survivals?.delete(attempt);
    this.#closing.throwIfAborted();

    const { code, reason, retry_after_ms: pause = 0 } = reply.problem ?? {};
    if (reply.status === 200) {
      return accept(session, holding, reply.as("Grant"), reply.sent);
    } else if (reason === "waiting-period" && now() + pause < until) {
      await sleep(Math.min(pause, 1000), signals);
    } else if (code === "already-held" || reason === "other-parameters") {
      // A delayed request from an earlier caller occupies the slot.
      await happens(session.release(holding), deadline - now(), signals);
    } else if (reason === "waiting-period" || (code === "refused" && reason !== "key-used")) {
      throw reply.toError(request);
    } else if (holding.kind === "task") {
      session.forget(holding);
      holding.session = undefined;
      return false;
    } else if (now() >= until) {
      return false;
    }
    return undefined;
  }

  /** Reserves the holding's slot in a session, and opens one if necessary. */
  async #place(holding: Holding, deadline: number, signals: Signals): Promise<Session> {
    // The cluster may end the whole session of a shard member, so a member doesn't share one.
    const hasRoom = ({ holdings }: Session): boolean => {
      const [first] = holdings.values();
      if (first && [first, holding].some(({ kind }) => kind.startsWith("shard"))) return false;
      return holdings.size < SESSION_GRANTS && !holdings.has(holding.slot);
    };
    for (;;) {
      this.#closing.throwIfAborted();
      this.#sessions = this.#sessions.filter(({ isEnded }) => !isEnded);
      const session = this.#sessions.find(hasRoom);
      if (session) {
        session.add(holding);
        return session;
      }
      if (!this.#opening) {
        this.#opening = this.#open(deadline).finally(() => (this.#opening = undefined));
        this.#opening.catch(ignore);
      }
      if (!(await happens(this.#opening, deadline - now() + 100, signals))) {
        throw new Unavailable("couldn't open a session on any server in time");
      }
    }
  }

  async #open(deadline: number): Promise<void> {
    const { sessionTimeout, label, process } = this.#transport.settings;
    const body = { ttl_ms: sessionTimeout, label, ...process };
    const request = { method: "POST", route: "sessions", body, isBackground: true } as const;
    const reply = await this.#transport.send(request, Math.min(deadline, now() + POLL_TIME));
    if (this.#transport.isClosed) throw new Closed("the client is closed");
    const noteSurvival = ({ path, grant }: Holding): void => {
      const attempts = this.#survivals.get(path) ?? new Set();
      this.#survivals.set(path, attempts.add(`${grant?.task ?? ""}:${grant?.attempt ?? ""}`));
    };
    this.#sessions.push(new Session(this.#transport, this.#renewer, reply, noteSurvival));
  }
}
