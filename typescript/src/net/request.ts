// Requests to the HTTP API, and their responses. Each time that a request is sent is an *attempt*.

import type { IncomingMessage } from "node:http";
import { type AtomixError, Denied, Dropped, Lost, NotDone, ResultLost, Unavailable } from "../errors.js";
import type { Signals } from "../time.js";
import type { Json } from "../values/tagged.js";
import type { Wire } from "../wire.js";
import type { Endpoint } from "./endpoint.js";
import type { Write } from "./write.js";

export type Query = Record<string, string | number | bigint | boolean | undefined>;

export interface Request {
  method: "GET" | "PUT" | "POST" | "DELETE";
  /** What follows `/v1/`, including the resource's path. */
  route: string;
  query?: Query | undefined;
  /** Tagged JSON, or the `bigint` for a counter. */
  body?: unknown;
  headers?: Record<string, string> | undefined;
  /** The error codes to return as ordinary replies. */
  accept?: readonly string[] | undefined;
  signals?: Signals | undefined;
  /** Returns how long the server may hold the next attempt before it responds. */
  wait?: (() => number) | undefined;
  /** Whether the process may exit while the request is pending. */
  isBackground?: boolean | undefined;
  /** Whether a successful response is an event stream. */
  isStream?: boolean | undefined;
  /** The server to try first. */
  endpoint?: Endpoint | undefined;
  /** Present if the request must take effect at most once. */
  write?: Write | undefined;
}

export function targetOf({ route, query = {} }: Request, wait: number): string {
  let target = `/v1/${encodeURIComponent(route).replaceAll("%2F", "/")}?tagged=true`;
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined) target += `&${name}=${encodeURIComponent(String(value))}`;
  }
  return wait > 0 ? `${target}&wait_ms=${wait}` : target;
}

/** Statuses for which an attempt had no effect. A server only says `unknown` because of earlier attempts. */
const TURNED_AWAY = [401, 403, 429, 501, 507];

function problemOf(text: string): Wire["Problem"] | undefined {
  try {
    const body: unknown = JSON.parse(text);
    return body instanceof Object && "effect" in body ? (body as Wire["Problem"]) : undefined;
  } catch {
    return undefined;
  }
}

export class Reply {
  /** The body of an error from Atomix. An error from a proxy has none. */
  readonly problem: Wire["Problem"] | undefined;

  constructor(
    readonly status: number,
    readonly text: string,
    readonly message: IncomingMessage,
    readonly endpoint: Endpoint,
    /** A time just before the attempt was sent. Validities count from here. */
    readonly sent: number,
  ) {
    this.problem = status >= 400 ? problemOf(text) : undefined;
  }

  get isOk(): boolean {
    return this.status >= 200 && this.status < 300;
  }

  /** The body, if it is a stored value. */
  get value(): Json {
    return JSON.parse(this.text) as Json;
  }

  /** Returns the body, which the OpenAPI description calls `_schema`. */
  as<Name extends keyof Wire>(_schema: Name): Wire[Name] {
    return JSON.parse(this.text) as Wire[Name];
  }

  header(name: string): string | undefined {
    return this.message.headers[name]?.toString();
  }

  get isTransient(): boolean {
    return [408, 429, 503, 504].includes(this.status) || (this.status >= 500 && !this.problem);
  }

  /** Whether the attempt may have taken effect despite this error. */
  get leavesDoubt(): boolean {
    if (!this.problem) return this.status >= 500;
    const isTurnedAway = TURNED_AWAY.includes(this.status) || this.problem.code === "stale-number";
    return this.problem.effect !== "not-done" && !isTurnedAway;
  }

  get detail(): string {
    const detail = this.problem?.detail ?? `status ${this.status} from something that isn't Atomix`;
    // The client knows about its earlier attempts, and reports them itself.
    return detail.replace(/; an earlier request with this key may have taken effect.*/s, "");
  }

  /** Returns the error for this response, on the assumption that no attempt has taken effect unnoticed. */
  toError({ method, route }: Request): AtomixError {
    const message = `${method} ${route}: ${this.detail}`;
    const code =
      this.problem?.reason ?? this.problem?.code ?? (this.status === 413 ? "too-large" : undefined);
    if (code === "dropped") return new Dropped(message, String(this.problem?.position));
    if (this.problem?.effect === "done") return new ResultLost(message, { code });
    if (code === "lost") return new Lost(message, "not-done");
    const isDenied = this.problem?.code === "unauthenticated" || this.problem?.code === "forbidden";
    return new (this.isTransient ? Unavailable : isDenied ? Denied : NotDone)(message, { code });
  }
}
