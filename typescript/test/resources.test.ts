// What the suite for all clients doesn't cover.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { after, test } from "node:test";
import { inspect } from "node:util";
import { context, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import {
  BasicTracerProvider,
  InMemorySpanExporter,
  SimpleSpanProcessor,
} from "@opentelemetry/sdk-trace-base";
import { Client, Lost, NotAcquired, Unavailable, unfenced, Unknown } from "atomix-client";
import { startServer } from "atomix-client/testing";
import { z } from "zod";
import { freeAddresses } from "./ports.js";
import { aborted, PATIENT, Program, QUIET, uniquePath, until } from "./support.js";

const server = await startServer();
const atomix = new Client({ urls: server.url, logger: QUIET });
after(() => atomix.close());

test("the wire types are those of the server", PATIENT, async () => {
  await using generator = new Program([process.execPath, "build/tools/generate.js"]);
  for (const line of readFileSync("src/wire.ts", "utf8").trimEnd().split("\n")) {
    assert.equal(await generator.line(), line, "run `typescript/check generate`");
  }
  await generator.succeeds();
});

test("callers in one process exclude each other, and can give up waiting", PATIENT, async () => {
  const path = uniquePath();
  const [lock, value] = [atomix.lock(`${path}/lock`), atomix.value<number>(`${path}/value`)];
  const increment = () => lock.run(async () => value.set(((await value.get()) ?? 0) + 1));
  await Promise.all(Array.from({ length: 10 }, increment));
  assert.equal(await value.get(), 10);
  await lock.runShared(async () => {
    await lock.runShared(() => 0, { timeout: 0 });
    await assert.rejects(
      lock.run(() => 0, { signal: AbortSignal.timeout(200) }),
      { name: "TimeoutError" },
    );
  });
  // A write that isn't awaited still finishes under the lock.
  await lock.run(() => void value.set(11));
  assert.equal(await lock.run(() => value.get()), 11);
});

test("elections, groups and semaphores show their holders", PATIENT, async () => {
  const path = uniquePath();
  const [election, group] = [atomix.election<string>(`${path}/e`), atomix.group<string>(`${path}/g`)];
  await using leaders = await election.watch();
  assert.equal((await leaders.next()).value, undefined);
  await election.run(
    async ({ token }) => assert.deepEqual((await leaders.next()).value, { token, data: "web-1" }),
    { data: "web-1" },
  );
  await group.run(
    async ({ id }) => assert.deepEqual(await group.members(), [{ id, isAlive: true, data: "web-1" }]),
    { data: "web-1" },
  );
  assert.deepEqual(await group.members(), []);
  const semaphore = atomix.semaphore(`${path}/s`, 3);
  assert.equal(await semaphore.run(() => semaphore.available(), { count: 2 }), 1);
});

test("a view never shows a part of a transaction", PATIENT, async () => {
  const map = atomix.map<number>(uniquePath());
  const keys = Array.from({ length: 200 }, (_, at) => `key ${at} `.padEnd(200));
  const writing = (async () => {
    for (let round = 1; round <= 12; round++) {
      await atomix.transact((transaction) => {
        for (const key of keys) map.within(transaction).put(key, round);
      });
    }
  })();
  await until(() => map.has(keys[0] ?? ""));
  await using view = await map.view();
  for (;;) {
    const rounds = new Set(Array.from(view, ([, round]) => round));
    assert.deepEqual([view.size, rounds.size, view.isStale], [keys.length, 1, false]);
    if (rounds.has(12)) break;
    await view.changed();
  }
  await writing;
  // With this many reads, a transaction no longer checks all of the earlier ones each time.
  let runs = 0;
  const rounds = await atomix.transact(async (transaction) => {
    const seen = new Set();
    for (const key of keys.slice(0, 40)) seen.add(await map.within(transaction).get(key));
    if (runs++ === 0)
      await (await fetch(`${server.url}/v1/maps/entries${map.path}?all=true`, { method: "DELETE" })).text();
    return seen.add(await map.within(transaction).get(keys[50] ?? ""));
  });
  assert.deepEqual([runs, [...rounds]], [2, [undefined]]);
});

test("a rate limiter rejects a call, or lets it wait", PATIENT, async () => {
  const slow = atomix.rateLimiter(uniquePath(), { limit: 1, period: 3_600_000 });
  assert.deepEqual(
    [(await slow.tryAcquire("a")).isPermitted, (await slow.peek("a")).isPermitted],
    [true, false],
  );
  await assert.rejects(slow.acquire("a", { timeout: 60_000 }), NotAcquired);
  const fast = atomix.rateLimiter(uniquePath(), { limit: 1, period: 10 });
  await Promise.all(Array.from({ length: 40 }, () => fast.acquire("a")));
});

test("a time limit fences a handler, also through another client", PATIENT, async () => {
  const path = uniquePath();
  await using other = new Client(server.url.replace("127.0.0.1", "localhost"));
  const [tasks, counter] = [atomix.taskQueue(`${path}/tasks`), other.counter(`${path}/counter`)];
  await tasks.configure({ timeLimit: 500, attempts: 1 });
  await tasks.submit("slow");
  const stop = new AbortController();
  let rejection: unknown;
  await tasks.work(
    async (attempt) => {
      await aborted(attempt.signal);
      rejection = await counter.add(1).catch((error: unknown) => error);
      await unfenced(() => counter.add(10));
      stop.abort();
    },
    { signal: stop.signal },
  );
  assert(rejection instanceof Lost && rejection.effect === "not-done");
  assert.equal(await counter.get(), 10);
  await until(async () => (await tasks.counts()).dead === 1);
});

test("a task that doesn't match the schema isn't dead after its last attempt", PATIENT, async () => {
  const path = uniquePath();
  await atomix.taskQueue(path).configure({ attempts: 1 });
  await atomix.taskQueue(path).submit(7);
  const [tasks, stop] = [atomix.taskQueue(path, z.string()), new AbortController()];
  const working = tasks.work(() => assert.fail(), { signal: stop.signal });
  await until(async () => (await tasks.counts()).delayed === 1);
  stop.abort();
  await working;
});

test("an unknown write can be retried, and its error has no secrets", PATIENT, async () => {
  let isDropping = true;
  const proxy = createServer((request, response) => {
    const headers = { "idempotency-key": String(request.headers["idempotency-key"]) };
    void fetch(server.url + (request.url ?? ""), { method: "POST", headers, body: "1" }).then(
      async (reply) => {
        const text = await reply.text();
        if (isDropping) response.writeHead(502).end();
        else response.writeHead(reply.status, { "content-type": "application/json" }).end(text);
      },
    );
  });
  await once(proxy.listen(0, "127.0.0.1").unref(), "listening");
  const urls = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  await using client = new Client({ urls, token: "secret", timeout: 3000 });
  const counter = client.counter(uniquePath());
  const error = await counter.add().catch((error: unknown) => error);
  assert(error instanceof Unknown);
  assert.doesNotMatch(inspect([error, counter, client], { depth: 10 }), /secret/);
  isDropping = false;
  assert.deepEqual([await error.retry(), await atomix.counter(counter.path).get()], [1, 1]);

  await using offline = new Client({ urls: await freeAddresses(1), timeout: 200 });
  await assert.rejects(offline.counter("/a").add(), Unavailable);
});

test("a task's span links to that of its submitter", PATIENT, async () => {
  const exporter = new InMemorySpanExporter();
  trace.setGlobalTracerProvider(
    new BasicTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }),
  );
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
  const [tasks, stop] = [atomix.taskQueue(uniquePath()), new AbortController()];
  let current: string | undefined;
  const request = await trace.getTracer("test").startActiveSpan("request", async (span) => {
    await tasks.submit("a");
    const handler = (): void => {
      current = trace.getActiveSpan()?.spanContext().spanId;
      stop.abort();
    };
    await tasks.work(handler, { signal: stop.signal });
    return span.spanContext();
  });
  const [send, run] = exporter.getFinishedSpans();
  assert(send && run);
  assert.deepEqual([send.name, send.parentSpanContext?.spanId], [`send ${tasks.path}`, request.spanId]);
  assert.deepEqual(
    [run.parentSpanContext, run.links[0]?.context.spanId],
    [undefined, send.spanContext().spanId],
  );
  assert.deepEqual([run.spanContext().spanId, run.attributes["atomix.result"]], [current, "done"]);
  trace.disable();
});
