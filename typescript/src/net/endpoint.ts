// The connections to one of the cluster's URLs.

import { lookup } from "node:dns";
import * as http from "node:http";
import * as https from "node:https";
import type { LookupFunction, Socket } from "node:net";
import type { TLSSocket } from "node:tls";
import { urlToHttpOptions } from "node:url";
import { messageOf } from "../errors.js";
import { now, onAbort } from "../time.js";
import type { Identity } from "./credentials.js";
import { Reply, type Request } from "./request.js";

/** The errors for a peer that rejects our certificate, or that doesn't speak TLS. */
const TLS_REJECTION = /ALERT_(ACCESS_DENIED|DECRYPT_ERROR|UNKNOWN_CA|\w*CERTIFICATE)|WRONG_VERSION_NUMBER/;

/** An attempt that got no response. */
export interface Failure {
  readonly cause: string;
  /** Whether the request may have reached the server. */
  readonly isSent: boolean;
  readonly isTimeout: boolean;
  /** Whether the TLS handshake failed in a way that suggests wrong settings. */
  readonly isRejected: boolean;
}

export class Endpoint {
  readonly #options: http.RequestOptions;
  readonly #prefix: string;
  readonly #isSecure: boolean;
  readonly #agents = new WeakMap<Identity, http.Agent>();
  #agent: http.Agent | undefined;
  readonly #pending = new Set<http.ClientRequest>();
  #failures = 0;

  constructor(readonly url: string) {
    const parts = new URL(url);
    const { hostname, port } = urlToHttpOptions(parts);
    this.#options = { host: hostname, port };
    this.#prefix = parts.pathname.replace(/\/$/, "");
    this.#isSecure = parts.protocol === "https:";
  }

  /** Makes one attempt. */
  exchange(
    request: Request,
    target: string,
    headers: Record<string, string>,
    content: string | undefined,
    identity: Identity,
    timeout: number,
  ): Promise<Reply | Failure> {
    const sent = now();
    const outgoing = (this.#isSecure ? https : http).request({
      ...this.#options,
      agent: this.#agentFor(identity),
      method: request.method,
      path: this.#prefix + target,
      headers,
    });
    this.#pending.add(outgoing);
    return new Promise((resolve) => {
      let socket: Socket | undefined;
      let isSent = false;
      let isOver = false;
      const finish = (outcome: Reply | Failure): void => {
        isOver = true;
        clearTimeout(timer);
        forget();
        this.#pending.delete(outgoing);
        resolve(outcome);
      };
      const fail = (error: unknown, isTimeout = false): void => {
        if (isOver) return;
        const { code = "", message = "" } = Object(error) as Partial<NodeJS.ErrnoException>;
        const isUntrusted = !isSent && Boolean((socket as TLSSocket | undefined)?.authorizationError);
        const isRejected =
          isUntrusted || TLS_REJECTION.test(code) || message.includes("wrong version number");
        const cause = isRejected && !isUntrusted ? code : messageOf(error);
        finish({ cause, isSent: isSent && !isRejected, isTimeout, isRejected });
        outgoing.destroy();
      };
      // If the event loop was blocked, the response may have arrived, so let the loop read it first.
      const timer = setTimeout(() => setImmediate(fail, "no response in time", true), timeout);
      const forget = onAbort(request.signals, () => fail("the call was aborted"));
      if (request.isBackground) timer.unref();

      outgoing.on("error", fail);
      outgoing.on("socket", (assigned) => {
        socket = assigned;
        if (request.isBackground) socket.unref();
        if (outgoing.reusedSocket) isSent = true;
        else socket.prependOnceListener(this.#isSecure ? "secureConnect" : "connect", () => (isSent = true));
      });
      outgoing.on("response", (incoming) => {
        const status = incoming.statusCode ?? 0;
        let text = "";
        isSent = true;
        incoming.setEncoding("utf8").on("error", fail);
        if (request.isStream && status === 200) {
          finish(new Reply(status, text, incoming, this, sent));
        } else {
          incoming.on("data", (chunk: string) => (text += chunk));
          incoming.on("end", () => finish(new Reply(status, text, incoming, this, sent)));
        }
      });
      outgoing.end(content);
    });
  }

  /** Makes the next attempt use a new connection, which may lead to another server behind the same name. */
  avoid(): void {
    this.#failures++;
    for (const socket of Object.values(this.#agent?.freeSockets ?? {}).flat()) socket?.destroy();
  }

  close(): void {
    for (const outgoing of this.#pending) outgoing.destroy(new Error("the client is closed"));
    this.#agent?.destroy();
  }

  #agentFor(identity: Identity): http.Agent {
    let agent = this.#agents.get(identity);
    if (!agent) {
      this.avoid();
      const options = { keepAlive: true, noDelay: true, autoSelectFamily: true, lookup: this.#lookUp };
      agent = this.#isSecure
        ? new https.Agent({ ...options, secureContext: identity.tls })
        : new http.Agent(options);
      this.#agents.set(identity, (this.#agent = agent));
    }
    return agent;
  }

  /** Starts at another of the name's addresses after each failure, because a frozen server still accepts. */
  readonly #lookUp: LookupFunction = (name, options, callback) => {
    lookup(name, { ...options, all: true }, (error, found) => {
      if (error) return callback(error, []);
      const sorted = found.toSorted((a, b) => a.address.localeCompare(b.address));
      const first = this.#failures % sorted.length;
      callback(null, [...sorted.slice(first), ...sorted.slice(0, first)]);
    });
  };
}
