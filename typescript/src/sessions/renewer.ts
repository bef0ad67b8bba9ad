import { MessageChannel, type MessagePort, receiveMessageOnPort, Worker } from "node:worker_threads";
import { messageOf } from "../errors.js";
import type { Transport } from "../net/transport.js";
import { toStamp } from "../time.js";
import type { Order, Report } from "./renewal-thread.js";

/** The code of `renewal-thread.ts`, which the build inserts. */
declare const RENEWAL_THREAD: string;

/** Runs the renewal thread for as long as a client has sessions. */
export class Renewer {
  readonly #transport: Transport;
  readonly #listeners = new Map<string, (report: Report) => void>();
  #thread: { worker: Worker; port: MessagePort } | undefined;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  add(id: string, sent: number, validity: number, listener: (report: Report) => void): void {
    this.#thread ??= this.#start();
    this.#listeners.set(id, listener);
    this.#thread.port.postMessage({ id, lease: { sent: toStamp(sent), validity } } satisfies Order);
  }

  remove(id: string): void {
    this.#listeners.delete(id);
    this.#thread?.port.postMessage({ id } satisfies Order);
    if (this.#listeners.size === 0) {
      void this.#thread?.worker.terminate();
      this.#thread = undefined;
    }
  }

  /** Delivers the reports that the event loop hasn't reached yet. */
  catchUp(): void {
    for (let next; (next = this.#thread && receiveMessageOnPort(this.#thread.port));) {
      this.#deliver(next.message as Report);
    }
  }

  #deliver(report: Report): void {
    this.#listeners.get(report.id)?.(report);
  }

  #start(): { worker: Worker; port: MessagePort } {
    const { port1: port, port2 } = new MessageChannel();
    const worker = new Worker(RENEWAL_THREAD, {
      eval: true,
      workerData: { settings: this.#transport.settings, port: port2 },
      transferList: [port2],
      // Don't run the application's loaders and instrumentation again.
      execArgv: [],
      env: { ...process.env, NODE_OPTIONS: "" },
    });
    worker.on("error", (error) => {
      const obstacle = `the thread that renews sessions has failed: ${messageOf(error)}`;
      this.#transport.warn(obstacle);
      for (const id of this.#listeners.keys()) this.#deliver({ id, obstacle, code: "session-ended" });
    });
    port.on("message", (report: Report) => this.#deliver(report));
    worker.unref();
    port.unref();
    return { worker, port };
  }
}
