// Follows a stream of server-sent events. We use `fetch`, because `EventSource` can't send an access token.

import { redraw } from "../live.js";
import { at, Problem, send } from "./api.js";
import { findResource } from "./catalog.js";

const RETRY_MS = 1000;
/** The gateway sends a heartbeat every 15 s, so a connection that is idle for this long is dead. */
const SILENCE_MS = 40_000;

/**
 * An event stream that reconnects automatically. It disconnects while the tab is hidden, because browsers
 * allow only six HTTP/1.1 connections to a server across all tabs.
 */
export class Stream {
  /** @type {"connecting" | "live" | "suspended" | "ended"} */
  state = "connecting";
  /** @type {Problem | undefined} */
  error;
  /** @type {string | undefined} */
  #lastEventId;
  #stopped = new AbortController();
  #attempt = new AbortController();
  #listener;
  #start;

  /**
   * @param {string} noun such as `maps`
   * @param {string} path
   * @param {(name: string, data: RawJson) => void} listener receives every event, including `ready` and `gap`
   */
  constructor(noun, path, listener) {
    this.#listener = listener;
    const { signal } = this.#stopped;
    document.addEventListener("visibilitychange", () => this.#attempt.abort(), { signal });
    this.#start = () => this.#run(noun, path);
    this.#start();
  }

  /** Connects again if the stream was rejected. */
  refresh() {
    if (this.state !== "ended") return;
    this.state = "connecting";
    this.#start();
  }

  stop() {
    this.#stopped.abort();
    this.#attempt.abort();
  }

  /**
   * @param {string} noun such as `maps`
   * @param {string} path
   */
  async #run(noun, path) {
    while (!this.#stopped.signal.aborted) {
      this.#attempt = new AbortController();
      const { signal } = this.#attempt;
      try {
        if (!document.hidden) {
          // Check that the resource still exists, because watching a deleted resource would recreate it.
          if (!(await findResource(path, signal)))
            throw new Problem({ status: 404, detail: "the resource no longer exists" });
          await this.#read(
            await send(at(`${noun}/events`, path), { signal, lastEventId: this.#lastEventId }),
          );
        }
      } catch (error) {
        this.error = signal.aborted ? undefined : Problem.from(error);
      }
      this.#attempt.abort();
      this.state = [400, 401, 403].includes(this.error?.status ?? 0) ? "ended" : "connecting";
      redraw();
      if (this.state === "ended") return;
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }

  /** @param {Response} response */
  async #read(response) {
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    const attempt = this.#attempt;
    let rest = "";
    while (reader) {
      const timer = setTimeout(() => attempt.abort(), SILENCE_MS);
      const { value, done } = await reader.read().finally(() => clearTimeout(timer));
      if (done) return;
      const events = (rest + value).split("\n\n");
      rest = events.pop() ?? "";
      for (const event of events) this.#take(event.split("\n"));
      redraw();
    }
  }

  /** @param {string[]} lines */
  #take(lines) {
    /** @param {string} start */
    const field = (start) => lines.find((line) => line.startsWith(start))?.slice(start.length);
    const name = field("event: ");
    const data = field("data: ") ?? "null";
    if (name === undefined) return;
    if (name === "end") throw new Problem(JSON.parse(data));
    this.#lastEventId = field("id: ") ?? this.#lastEventId;
    this.error = undefined;
    if (name === "suspended") this.state = "suspended";
    else if (name === "connected" || this.state === "connecting") this.state = "live";
    this.#listener(name, data);
  }
}
