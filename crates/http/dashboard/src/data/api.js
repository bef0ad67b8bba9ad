// Requests to the API, with the operator's token.

import { redraw } from "../live.js";
import { parse } from "./json.js";

/** The address is relative to this file, because a program may serve the dashboard below a prefix. */
const BASE = new URL("../../v1/", import.meta.url);
const TOKEN_KEY = `atomix token ${BASE.pathname}`;
/** Longer than the gateway's own wait for the cluster, so that its explanation arrives. */
const TIMEOUT_MS = 25_000;

/** @typedef {Record<string, string | number | null | undefined>} Query */
/**
 * `version` makes a write conditional on that version, or on there being no value if it is `null`.
 * @typedef {{ method?: string, query?: Query, signal?: AbortSignal, raw?: string[], lastEventId?: string, body?: RawJson, version?: string | null }} Options
 */

/** An error of the API. Status 0 means that no answer has arrived. */
export class Problem extends Error {
  /** @param {{ status: number, detail: string, code?: string, effect?: string }} body */
  constructor({ status, detail, code = "", effect = "unknown" }) {
    super(detail);
    this.status = status;
    this.code = code;
    this.effect = effect;
  }

  /** Whether the same request will fail again. */
  get isFinal() {
    return this.status >= 400 && this.status < 500 && this.status !== 429;
  }

  /** @param {unknown} error */
  static from(error) {
    if (error instanceof Problem) return error;
    return new Problem({ status: 0, detail: "the dashboard can't reach its server" });
  }

  /**
   * Returns a problem that the page itself found, and after which nothing has changed.
   * @param {string} detail
   */
  static notDone(detail) {
    return new Problem({ status: 409, detail, effect: "not-done" });
  }
}

export const access = {
  token: sessionStorage.getItem(TOKEN_KEY),
  /** Whether the page asks for a token. */
  isAsking: false,
  /** The reason why the last token was refused. */
  refusal: "",
};

/**
 * Keeps a token for this tab, or forgets it. The page loads again, so no data of the earlier caller stays.
 * @param {string | null} token
 */
export function changeToken(token) {
  if (token === null) sessionStorage.removeItem(TOKEN_KEY);
  else sessionStorage.setItem(TOKEN_KEY, token);
  location.reload();
}

/**
 * Returns the route of a resource. The slashes are encoded, or the browser would resolve a name such as `..`.
 * @param {string} route
 * @param {string} path
 */
export function at(route, path) {
  return `${route}/${encodeURIComponent(path)}`;
}

/**
 * Returns a successful response when its head has arrived.
 * @param {string} route
 * @param {Options} options
 */
export async function send(route, { method = "GET", query = {}, signal, lastEventId, body, version }) {
  const url = new URL(route, BASE);
  for (const [name, value] of Object.entries(query)) {
    if (value !== null && value !== undefined) url.searchParams.set(name, String(value));
  }
  // Over plain HTTP, a browser does not say from which page a GET comes. Only the gateway's own pages can add
  // a header to it.
  const headers = new Headers({ "x-requested-with": "atomix-dashboard" });
  if (access.token) headers.set("authorization", `Bearer ${access.token}`);
  if (lastEventId) headers.set("last-event-id", lastEventId);
  if (version === null) headers.set("if-none-match", "*");
  else if (version !== undefined) headers.set("if-match", `"${version}"`);
  const response = await fetch(url, {
    method,
    body,
    headers,
    signal,
    // Without `no-store`, a browser lets equal requests wait for each other.
    cache: "no-store",
    // Under the page's policy `no-referrer`, some browsers send `Origin: null` with a write.
    referrerPolicy: "same-origin",
    // The gateway compares a referrer with `Host`, which a proxy may have changed.
    referrer: "",
  });
  if (response.ok) return response;
  const isProblem = response.headers.get("content-type") === "application/problem+json";
  const { status } = response;
  const problem = new Problem(
    isProblem
      ? await response.json()
      : { status, detail: `a proxy in front of Atomix returned HTTP status ${status}` },
  );
  // Each caller with any right may read the status.
  if (status === 401 || (problem.code === "forbidden" && route === "cluster/status")) {
    access.isAsking = true;
    access.refusal = access.token ? problem.message : "";
    redraw();
  }
  throw problem;
}

/**
 * Returns the JSON of an answer. The fields in `options.raw` stay unparsed.
 * @param {string} route
 * @param {Options} options
 * @returns {Promise<any>}
 */
export async function call(route, options = {}) {
  const limit = AbortSignal.timeout(TIMEOUT_MS);
  const signal = options.signal ? AbortSignal.any([options.signal, limit]) : limit;
  const text = await (await send(route, { ...options, signal })).text();
  return text ? parse(text, options.raw ?? []) : null;
}
