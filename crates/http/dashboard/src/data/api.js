// Sends requests to the HTTP API, using the operator's access token.

import { redraw } from "../live.js";
import { parse } from "./json.js";

/** The API's URL is relative to this file, because an application may serve the dashboard under a prefix. */
const BASE = new URL("../../v1/", import.meta.url);
const TOKEN_KEY = `atomix token ${BASE.pathname}`;
const SIGN_IN_KEY = `atomix sign-in ${BASE.pathname}`;
/** Longer than the gateway's own timeout, so that we receive its more specific error message. */
export const TIMEOUT_MS = 25_000;

/** @typedef {Record<string, string | number | null | undefined>} Query */
/**
 * `version` makes a write conditional on the value having that version. If `version` is `null`, the write
 * succeeds only if there is no value. `key` is a write's idempotency key.
 * @typedef {{ method?: string, query?: Query, signal?: AbortSignal, raw?: string[], lastEventId?: string, body?: RawJson, version?: string | null, key?: string }} Options
 */

/** An error from the API. Status 0 means that no response arrived. */
export class Problem extends Error {
  /** Whether a write with an unknown outcome can't take effect twice if the user tries again. */
  isSafeToRepeat = false;

  /** @param {{ status: number, detail: string, code?: string, reason?: string, effect?: string }} body */
  constructor({ status, detail, code = "", reason = "", effect = "unknown" }) {
    super(detail);
    this.status = status;
    this.code = code;
    this.reason = reason;
    this.effect = effect;
  }

  /** Whether retrying the same request is pointless. */
  get isFinal() {
    return this.status >= 400 && this.status < 500 && this.status !== 429;
  }

  /** @param {unknown} error */
  static from(error) {
    if (error instanceof Problem) return error;
    return new Problem({ status: 0, detail: "the dashboard can't reach its server" });
  }

  /**
   * Returns an error for a problem that the dashboard detected itself, before anything was changed.
   * @param {string} detail
   */
  static notDone(detail) {
    return new Problem({ status: 409, detail, effect: "not-done" });
  }
}

export const access = {
  token: sessionStorage.getItem(TOKEN_KEY),
  /** Whether the sign-in form is showing. */
  isAsking: false,
  /** Why the last token was rejected. */
  refusal: "",
  /** Whether the servers rejected the user while they had no leader, so that they may yet accept them. */
  isUnconfirmed: false,
};

/** Returns a unique string. Browsers offer `randomUUID` only over HTTPS. */
export function randomId() {
  return crypto.getRandomValues(new Uint32Array(4)).join("-");
}

/**
 * Keeps Back and Forward from showing the paths and filters of a user who has signed out. A page can't delete
 * the tab's history, so this marks each entry with its sign-in, and clears an entry that has another mark.
 */
export function guardHistory() {
  const signIn = access.token && (sessionStorage.getItem(SIGN_IN_KEY) ?? randomId());
  if (signIn) sessionStorage.setItem(SIGN_IN_KEY, signIn);
  const check = () => {
    const isForeign = history.state !== null && history.state !== signIn;
    history.replaceState(signIn, "", isForeign ? "#/" : null);
  };
  addEventListener("hashchange", check);
  // The browser may also restore a whole page from its cache, with the previous user's token and data.
  addEventListener("pageshow", () => {
    if (sessionStorage.getItem(TOKEN_KEY) !== access.token) location.reload();
  });
  check();
}

/**
 * Stores the access token for this tab, or removes it if `token` is `null`. Then reloads the page, so that
 * none of the previous user's data remains.
 * @param {string | null} token
 */
export function changeToken(token) {
  if (token === null) sessionStorage.removeItem(TOKEN_KEY);
  else sessionStorage.setItem(TOKEN_KEY, token);
  sessionStorage.removeItem(SIGN_IN_KEY);
  // The next user takes over this entry, so that signing in doesn't lose the link that they followed.
  history.replaceState(null, "");
  location.reload();
}

/** Removes the token, and the filters and paths in the URL, which were the previous user's too. */
export function signOut() {
  history.replaceState(null, "", "#/");
  changeToken(null);
}

/**
 * Returns the route for the resource at `path`. Slashes are encoded, because the browser would otherwise
 * resolve path segments such as `..`.
 * @param {string} route
 * @param {string} path
 */
export function at(route, path) {
  return `${route}/${encodeURIComponent(path)}`;
}

/**
 * Sends a request, and returns the response as soon as its headers arrive. Throws a `Problem` for an error
 * status.
 * @param {string} route
 * @param {Options} options
 */
export async function send(route, { method = "GET", query = {}, signal, lastEventId, body, version, key }) {
  const url = new URL(route, BASE);
  for (const [name, value] of Object.entries(query)) {
    if (value !== null && value !== undefined) url.searchParams.set(name, String(value));
  }
  // Over plain HTTP, browsers don't identify the origin of a GET request. Only a same-origin page can add a
  // custom header, so this one tells the gateway that the request isn't cross-site. Its value makes the
  // gateway use a separate session for the dashboard.
  const headers = new Headers({ "x-requested-with": "atomix-dashboard" });
  if (access.token) headers.set("authorization", `Bearer ${access.token}`);
  if (lastEventId) headers.set("last-event-id", lastEventId);
  if (key) headers.set("idempotency-key", key);
  if (version === null) headers.set("if-none-match", "*");
  else if (version !== undefined) headers.set("if-match", `"${version}"`);
  const response = await fetch(url, {
    method,
    body,
    headers,
    signal,
    // Without `no-store`, the browser makes identical requests wait for each other.
    cache: "no-store",
    // Under the page's `no-referrer` policy, some browsers would send `Origin: null` with a write.
    referrerPolicy: "same-origin",
    // Omit the referrer, because the gateway would compare it with `Host`, which a proxy may have rewritten.
    referrer: "",
  });
  if (response.ok) {
    if (access.isUnconfirmed) Object.assign(access, { isAsking: false, isUnconfirmed: false });
    return response;
  }
  const isProblem = response.headers.get("content-type") === "application/problem+json";
  const { status } = response;
  const problem = new Problem(
    isProblem
      ? await response.json()
      : { status, detail: `a proxy in front of Atomix returned HTTP status ${status}` },
  );
  // Any permission is enough to read the status, so a user who can't read it needs to sign in.
  const isDenied = status === 401 || (problem.code === "forbidden" && route === "cluster/status");
  if (isDenied || problem.reason === "credentials-unconfirmed") {
    access.isAsking = true;
    access.isUnconfirmed = !isDenied;
    if (access.token) access.refusal = isDenied ? problem.message : "";
    redraw();
  }
  throw problem;
}

/**
 * Sends a request and returns its parsed JSON response. The fields in `options.raw` are left as JSON strings.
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
