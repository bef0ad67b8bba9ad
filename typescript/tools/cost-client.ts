// One client of `cost.ts`. It reads lines such as `put 2000`, makes the calls, and prints how long they took.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";

const [system, address = ""] = process.argv.slice(2);
const VALUE = "v".repeat(100);
const HANDLERS = 64;

interface Calls {
  put(): Promise<unknown>;
  get(): Promise<unknown>;
  fill(count: number): Promise<unknown>;
  /** Completes this many tasks with a new worker, and stops it. */
  drain(count: number): Promise<void>;
}

async function atomix(): Promise<Calls> {
  const client = new (await import("atomix-client")).Client(address);
  const [map, tasks] = [client.map("/node/map"), client.taskQueue("/node/tasks")];
  return {
    put: () => map.put("key", VALUE),
    get: () => map.get("key"),
    fill: (count) => Promise.all(Array.from({ length: count }, () => tasks.submit(VALUE))),
    drain: async (count) => {
      const stop = new AbortController();
      const handler = ({ data }: { data: unknown }): void => {
        assert.equal(data, VALUE);
        if (--count === 0) stop.abort();
      };
      await tasks.work(handler, { concurrency: HANDLERS, signal: stop.signal });
    },
  };
}

async function redis(): Promise<Calls> {
  const [{ Redis }, { Queue, Worker }] = await Promise.all([import("ioredis"), import("bullmq")]);
  const connection = { host: "127.0.0.1", port: Number(address.replace(/.*:/, "")) };
  const client = new Redis(connection);
  // Atomix keeps no completed task either.
  const queue = new Queue("tasks", { connection, defaultJobOptions: { removeOnComplete: true } });
  return {
    put: () => client.set("key", VALUE),
    get: () => client.get("key"),
    fill: (count) => queue.addBulk(Array.from({ length: count }, () => ({ name: "task", data: VALUE }))),
    drain: async (count) => {
      const handler = ({ data }: { data: unknown }) => {
        assert.equal(data, VALUE);
        return Promise.resolve();
      };
      const worker = new Worker("tasks", handler, { connection, concurrency: HANDLERS });
      await new Promise<void>((resolve, reject) => {
        worker.on("completed", () => --count === 0 && resolve()).on("failed", (_, error) => reject(error));
      });
      await worker.close();
    },
  };
}

const calls = await (system === "atomix" ? atomix() : redis());
for await (const line of createInterface(process.stdin)) {
  const [call, digits] = line.split(" ");
  const count = Number(digits);
  const [usage, began] = [process.cpuUsage(), performance.now()];
  if (call === "fill" || call === "drain") await calls[call](count);
  else if (call === "put") for (let done = 0; done < count; done++) await calls.put();
  else for (let done = 0; done < count; done++) assert.equal(await calls.get(), VALUE);
  const { user, system } = process.cpuUsage(usage);
  console.log(JSON.stringify({ cpu: (user + system) / 1e6, seconds: (performance.now() - began) / 1000 }));
}
