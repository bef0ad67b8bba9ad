// Validates the client's options, and fills in the missing ones from the environment.

import { hostname } from "node:os";
import { basename, resolve } from "node:path";
import { duration } from "../time.js";

/** How long a write can be retried. The cluster keeps its idempotency record for a minute longer. */
export const KEY_TIME = 540_000;

/** All durations in this package are in milliseconds. */
export interface ClientOptions {
  /** The servers' `--http` addresses, as a list or separated by commas. The default is `ATOMIX_URL`. */
  urls?: string | readonly string[] | undefined;
  /** An access token. The default is `ATOMIX_TOKEN`. */
  token?: string | undefined;
  /**
   * A file with an access token. The default is `ATOMIX_TOKEN_FILE`. All files are reloaded if they change.
   */
  tokenFile?: string | undefined;
  /** The PEM file of the cluster's certificate authority. The default is `ATOMIX_TLS_CA`. */
  ca?: string | undefined;
  /** The PEM file of the client's certificate. The default is `ATOMIX_TLS_CERT`. */
  cert?: string | undefined;
  /** The PEM file of that certificate's key. The default is `ATOMIX_TLS_KEY`. */
  key?: string | undefined;
  /** How long a call keeps retrying. The default is 30 seconds, and the maximum is 9 minutes. */
  timeout?: number | undefined;
  /**
   * How long the cluster keeps your locks and tasks if it doesn't hear from you. The default is 30 seconds.
   */
  sessionTimeout?: number | undefined;
  /** A description that operators see in the list of sessions. */
  label?: string | undefined;
  /** Receives warnings, such as the errors of task handlers. The default is `console`. */
  logger?: { warn(message: string): void } | undefined;
}

export type Files = Record<"tokenFile" | "ca" | "cert" | "key", string | undefined>;

/** Plain data, because the renewal thread gets a copy. */
export interface Settings {
  readonly urls: readonly string[];
  readonly token: string | undefined;
  readonly files: Files;
  readonly timeout: number;
  readonly sessionTimeout: number;
  readonly label: string | undefined;
  readonly process: { program: string; host: string; pid: number };
}

function variable(name: string): string | undefined {
  const value = process.env[`ATOMIX_${name}`];
  return value === "" ? undefined : value;
}

function parseUrl(word: string, hasTls: boolean): string {
  if (word.includes("@")) throw new TypeError("the URL must not contain a password: pass `token` instead");
  const text = word.includes("://") ? word : `${hasTls ? "https" : "http"}://${word}`;
  if (!URL.canParse(text) || !/^https?:\/\/(?!\d+\/?$)[^?#]+$/i.test(text)) {
    throw new TypeError(`${JSON.stringify(word)} is not a valid server URL: use the form http://HOST:PORT`);
  }
  return new URL(text).href.replace(/\/+$/, "");
}

export function settingsOf(options: ClientOptions): Settings {
  const timeout = duration("timeout", options.timeout ?? 30_000, 1);
  const sessionTimeout = duration("sessionTimeout", options.sessionTimeout ?? 30_000, 500);
  if (timeout > KEY_TIME) throw new RangeError("`timeout` must be at most 9 minutes");
  if (sessionTimeout > 3_600_000) throw new RangeError("`sessionTimeout` must be at most an hour");
  if (options.token !== undefined && options.tokenFile !== undefined) {
    throw new TypeError("pass either `token` or `tokenFile`, but not both");
  }
  if (options.key && !options.cert) throw new TypeError("`key` needs its certificate: pass `cert` as well");

  const hasToken = (options.token ?? options.tokenFile) !== undefined;
  const { token, tokenFile } = hasToken
    ? options
    : { token: variable("TOKEN"), tokenFile: variable("TOKEN_FILE") };
  const { cert, key } = options.cert ? options : { cert: variable("TLS_CERT"), key: variable("TLS_KEY") };
  const ca = options.ca ?? variable("TLS_CA");

  const words = [options.urls ?? variable("URL") ?? []]
    .flat()
    .flatMap((list) => list.match(/[^\s,]+/g) ?? []);
  const urls = [...new Set(words.map((word) => parseUrl(word, Boolean(ca ?? cert))))];
  if (urls.length === 0) {
    throw new TypeError("no address to connect to: pass the servers' --http addresses, or set ATOMIX_URL");
  }
  const isSecure = (url: string): boolean => url.startsWith("https:");
  if ((options.ca ?? options.cert) && !urls.every(isSecure)) {
    throw new TypeError("`ca` and `cert` can't be used with an http:// URL: use https://");
  }
  const tlsFile = (file?: string): string | undefined =>
    file && urls.some(isSecure) ? resolve(file) : undefined;
  const program = basename(process.argv[1] ?? "node").slice(0, 200);
  return {
    urls,
    token,
    files: {
      tokenFile: tokenFile === undefined ? undefined : resolve(tokenFile),
      ca: tlsFile(ca),
      cert: tlsFile(cert),
      key: tlsFile(key ?? cert),
    },
    timeout,
    sessionTimeout,
    label: options.label,
    process: { program: program.toWellFormed(), host: hostname(), pid: process.pid },
  };
}
