// How the client behaves when connections break, or when the cluster takes something away.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { Client, Lost, Unknown } from "atomix-client";
import { startServer } from "atomix-client/testing";
import { Relay } from "./relay.js";
import { aborted, PATIENT, QUIET, uniquePath, until } from "./support.js";

const server = await startServer();
const atomix = new Client({ urls: server.url, logger: QUIET });
after(() => atomix.close());

function failureOf(call: Promise<unknown>): Promise<unknown> {
  return call.catch((error: unknown) => error);
}

test("a time limit stops a handler that can't reach the cluster", PATIENT, async () => {
  using relay = await Relay.to(server.url);
  await using client = new Client({ urls: relay.url, sessionTimeout: 3_600_000, logger: QUIET });
  const [tasks, stop] = [atomix.taskQueue(uniquePath()), new AbortController()];
  await tasks.configure({ timeLimit: 3000, attempts: 2, backoff: { first: 600_000, longest: 600_000 } });
  const { id } = await tasks.submit("slow");
  let loss: unknown;
  await client.taskQueue(tasks.path).work(
    async (attempt) => {
      await until(() => attempt.validFor < 500);
      relay.switchTo(undefined);
      await aborted(attempt.signal);
      loss = attempt.signal.reason;
      relay.switchTo(server.url);
      stop.abort();
    },
    { signal: stop.signal },
  );
  assert(loss instanceof Lost);
  await until(async () => (await tasks.counts()).inHand === 0);
  assert.deepEqual([(await tasks.get(id))?.attempts, (await tasks.counts()).delayed], [1, 1]);
});

test("progress that is pending in an outage fails once its attempt is over", PATIENT, async () => {
  using relay = await Relay.to(server.url);
  await using client = new Client({ urls: relay.url, sessionTimeout: 4000, timeout: 500, logger: QUIET });
  const [tasks, stop] = [atomix.taskQueue(uniquePath()), new AbortController()];
  await tasks.submit("quick");
  let progress: Promise<unknown> | undefined;
  await client.taskQueue(tasks.path).work(
    (attempt) => {
      relay.switchTo(undefined);
      progress = failureOf(attempt.progress(1));
      stop.abort();
    },
    { signal: stop.signal },
  );
  assert((await progress) instanceof Lost);
  relay.switchTo(server.url);
});

test("a guard fences another client's writes after their cluster was replaced", PATIENT, async () => {
  await using successor = await startServer();
  using first = await Relay.to(server.url);
  using second = await Relay.to(server.url);
  await using holder = new Client(first.url);
  await using writer = new Client(second.url);
  const [lock, counter] = [holder.lock("/replaced/lock"), writer.counter("/replaced/counter")];
  await lock.run(() => counter.add());
  for (const relay of [first, second]) relay.switchTo(successor.url);
  const writeLate = async (): Promise<void> => {
    await holder.close();
    await counter.add();
  };
  await assert.rejects(lock.run(writeLate), Lost);
  assert.equal(await counter.get(), 0);
});

test("an unknown write can be retried repeatedly, until its guard is lost", PATIENT, async () => {
  using relay = await Relay.to(server.url);
  await using client = new Client({ urls: relay.url, timeout: 2000 });
  const counter = client.counter(uniquePath());
  relay.dropsResponses = true;
  const error = await failureOf(counter.add());
  assert(error instanceof Unknown);
  await assert.rejects(error.retry(), Unknown);
  relay.dropsResponses = false;
  assert.deepEqual(await Promise.all([error.retry(), error.retry()]), [1, 1]);
  assert.deepEqual([await error.retry(), await counter.get()], [1, 1]);

  // Another `Unknown` would keep a loop that retries it from ever ending.
  await using holder = new Client([relay.url, server.url]);
  let retried: unknown;
  const write = async (): Promise<void> => {
    relay.dropsResponses = true;
    const error = await failureOf(counter.add());
    assert(error instanceof Unknown);
    await holder.close();
    retried = await failureOf(error.retry());
  };
  await assert.rejects(holder.semaphore(uniquePath(), 1).run(write), Lost);
  assert(retried instanceof Lost && retried.effect === "unknown");
});

test("closing a watch leaves the client's other connections open", PATIENT, async () => {
  using relay = await Relay.to(server.url);
  await using client = new Client(relay.url);
  const topic = client.topic(uniquePath());
  const messages = await topic.subscribe();
  await topic.publish(1);
  await messages.next();
  const [pending, before] = [messages.next(), relay.connections];
  messages.close();
  await pending;
  await topic.publish(2);
  assert.equal(relay.connections, before);
});

test("a busy worker runs each task once although responses are lost", PATIENT, async () => {
  using relay = await Relay.to(server.url);
  await using client = new Client({ urls: relay.url, sessionTimeout: 600_000, logger: QUIET });
  const tasks = atomix.taskQueue<number>(uniquePath());
  const numbers = Array.from({ length: 400 }, (_, number) => number);
  await Promise.all(numbers.map((number) => tasks.submit(number)));
  const [runs, stop] = [[] as number[], new AbortController()];
  const handler = ({ data }: { data: number }): void => {
    if (runs.push(data) === numbers.length) stop.abort();
    if (runs.length !== 200) return;
    relay.dropsResponses = true;
    setTimeout(() => (relay.dropsResponses = false), 200);
  };
  await client.taskQueue<number>(tasks.path).work(handler, { concurrency: 64, signal: stop.signal });
  assert.deepEqual(
    runs.sort((a, b) => a - b),
    numbers,
  );
  await until(async () => (await tasks.counts()).inHand === 0);
  assert.equal((await tasks.counts()).due, 0);
  assert(relay.requests.includes("/tasks/exchange/"));
});
