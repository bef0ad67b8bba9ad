// How the client behaves as part of a process: with a blocked event loop, at exit, and at SIGTERM.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { Client, NotAcquired } from "atomix-client";
import { startServer } from "atomix-client/testing";
import { PATIENT, Program, uniquePath, until } from "./support.js";

const server = await startServer();
const atomix = new Client(server.url);
after(() => atomix.close());

test("a process exits without closing its client, once it holds and awaits nothing", PATIENT, async () => {
  const path = uniquePath();
  await using program = Program.withClient(
    server.url,
    `const [map, tasks] = [atomix.map("${path}/map"), atomix.taskQueue("${path}/tasks")];
    const stop = new AbortController();
    await atomix.lock("${path}/lock").run(() => map.put("a", 1));
    for await (const event of await map.watch()) break;
    (await map.view()).close();
    (await tasks.schedule("s", { every: 3600000 }, 1)).close();
    await tasks.submit(1);
    await tasks.work(() => stop.abort(), { signal: stop.signal, concurrency: 4 });
    if (process.listenerCount("SIGTERM")) throw new Error("the client handles SIGTERM");
    const finished = Date.now();
    process.on("exit", () => console.log(Date.now() - finished));`,
  );
  await program.succeeds();
  // A renewal or a long poll would have kept it alive for at least 9 seconds.
  assert(Number(await program.line()) < 8000);
});

test("a process that only waits for the loss of its lock remains alive", PATIENT, async () => {
  const lock = atomix.lock(uniquePath());
  await using program = Program.withClient(
    server.url,
    `process.on("SIGUSR2", () => atomix.close());
    const work = ({ signal }) => new Promise((resolve) => (signal.onabort = resolve, console.log("held")));
    await atomix.lock("${lock.path}").run(work).catch((error) => console.log(error.name));`,
  );
  assert.equal(await program.line(), "held");
  await assert.rejects(
    lock.run(() => 0, { timeout: 500 }),
    NotAcquired,
  );
  program.child.kill("SIGUSR2");
  assert.equal(await program.line(), "Lost");
  await program.succeeds();
  await lock.run(() => 0, { timeout: 0 });
});

test(
  "SIGTERM lets handlers finish, and returns the tasks of those that outlast the grace period",
  PATIENT,
  async () => {
    const tasks = atomix.taskQueue<string>(uniquePath());
    for (const task of ["finishes", "stops", "outlasts"]) await tasks.submit(task);
    await using program = Program.withClient(
      server.url,
      `import { once } from "node:events";
    import { setTimeout as sleep } from "node:timers/promises";
    const handlers = {
      finishes: ({ stopping }) => once(stopping, "abort"),
      stops: ({ stopping }) => sleep(1e6, 0, { signal: stopping }),
      outlasts: ({ signal }) => once(signal, "abort"),
    };
    const handler = (attempt) => (console.log("running"), handlers[attempt.data](attempt));
    await atomix.taskQueue("${tasks.path}").work(handler, { concurrency: 3, grace: 1000 });`,
    );
    for (let started = 0; started < 3; started++) await program.line();
    program.child.kill("SIGTERM");
    await program.succeeds();
    await until(async () => (await tasks.counts()).due === 2);
    const left = [];
    for await (const { data, attempts } of tasks.list("waiting")) left.push(`${data} ${attempts}`);
    assert.deepEqual(left.sort(), ["outlasts 0", "stops 0"]);
  },
);

test("many workers and calls share SIGTERM and a signal without warnings", PATIENT, async () => {
  const path = uniquePath();
  await using program = Program.withClient(
    server.url,
    `let warnings = 0;
    process.on("warning", () => warnings++);
    const many = (call) => Promise.all(Array.from({ length: 12 }, call));
    const working = many(() => atomix.taskQueue("${path}/tasks").work(() => {}));
    const { signal } = new AbortController();
    await many(() => atomix.value("${path}/value").get({ signal }));
    process.kill(process.pid, "SIGTERM");
    await working;
    console.log(warnings + " " + process.listenerCount("SIGTERM"));`,
  );
  assert.equal(await program.line(), "0 0");
  await program.succeeds();
});

test("the test server doesn't outlive a process that is killed", PATIENT, async () => {
  await using program = Program.withClient(
    server.url,
    `const { startServer } = await import("atomix-client/testing");
    console.log((await startServer()).url);
    setInterval(() => {}, 1000);`,
  );
  const url = await program.line();
  assert((await fetch(`${url}/ready`)).ok);
  program.child.kill("SIGKILL");
  await until(() =>
    fetch(`${url}/ready`).then(
      () => false,
      () => true,
    ),
  );
  await assert.rejects(startServer({ binary: "/no/such/atomix" }), /set ATOMIX to its path/);
});
