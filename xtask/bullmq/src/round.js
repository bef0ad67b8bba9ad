// One round of `cargo xtask bench tasks` with BullMQ. It takes the same steps as `xtask/bench/src/peers/tasks.rs`,
// which passes the plan as JSON and reads the figures from the output.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

/**
 * @typedef {object} Plan
 * @property {number} port Port of Redis on loopback.
 * @property {string} payload
 * @property {[tasks: number, handlers: number][]} backlogs
 * @property {number} starts
 * @property {number} pause_ms
 */

/** @type {Plan} */
const plan = JSON.parse(process.argv[2] ?? "");
const connection = { host: "127.0.0.1", port: plan.port };
// Atomix keeps no completed task either.
const defaultJobOptions = { removeOnComplete: true };

/**
 * Fills a queue, and returns the tasks per second that one worker then completes.
 * @param {string} name
 * @param {number} tasks
 * @param {number} concurrency
 * @returns {Promise<number>}
 */
async function drain(name, tasks, concurrency) {
  const queue = new Queue(name, { connection, defaultJobOptions });
  for (let left = tasks; left > 0; left -= 1000) {
    await queue.addBulk(Array.from({ length: Math.min(left, 1000) }, () => ({ name, data: plan.payload })));
  }
  const worker = new Worker(name, async (job) => assert.equal(job.data, plan.payload), {
    connection,
    concurrency,
    autorun: false,
  });
  await worker.waitUntilReady();
  let completed = 0;
  const begin = performance.now();
  await new Promise((resolve, reject) => {
    worker.on("completed", () => ++completed === tasks && resolve(undefined));
    worker.on("failed", (_, error) => reject(error));
    worker.run().catch(reject);
  });
  const seconds = (performance.now() - begin) / 1000;
  assert.equal(await queue.getJobCountByTypes("waiting", "active", "failed"), 0);
  await worker.close();
  await queue.close();
  return tasks / seconds;
}

/**
 * Returns the milliseconds from each submission to the start of its handler, in a worker that waits.
 * @returns {Promise<number[]>}
 */
async function starts() {
  const queue = new Queue("starts", { connection, defaultJobOptions });
  /** @type {(at: number) => void} */
  let onStart = () => {};
  const worker = new Worker("starts", async () => onStart(performance.now()), { connection });
  await worker.waitUntilReady();
  const delays = [];
  while (delays.length < plan.starts) {
    await sleep(plan.pause_ms);
    /** @type {Promise<number>} */
    const started = new Promise((resolve) => {
      onStart = resolve;
    });
    const begin = performance.now();
    await queue.add("start", plan.payload);
    delays.push((await started) - begin);
  }
  await worker.close();
  await queue.close();
  return delays;
}

const rates = [];
for (const [number, [tasks, handlers]] of plan.backlogs.entries()) {
  rates.push(await drain(`backlog-${number}`, tasks, handlers));
}
console.log(JSON.stringify({ rates, delays: await starts() }));
