// Times the operations of `cargo xtask bench width`, in the same way as `python/tools/width.py`.
//
// The only argument is the address of a gateway. The script prints one line when it is ready. It then reads
// one operation per line, and responds with the latencies of its calls, or with `null` if the client lacks
// it.

import { createInterface } from "node:readline";
import { type Attempt, Client, type Grant, RateLimiter } from "atomix-client";

// These match the constants in xtask/bench/src/peers/width.
const LEAST_CALLS = 3;
const PLENTY = 1_000_000_000;
const RATE = { limit: 1, period: 60_000, burst: 1_000_000 };
const KEPT = { keepResult: 60_000 };

interface Work {
  operation: string;
  path: string;
  key: string;
  value: string;
  count: number;
  seconds: number;
}

/** Makes one call, and returns whether its result was right. */
type Call = () => Promise<boolean>;
/** The operations, each of which may need something that the signal later closes. */
type Calls = Record<string, Call | { open: (signal: AbortSignal) => Promise<Call> }>;

await using client = new Client(process.argv[2]);

async function countOf(items: AsyncIterable<unknown>): Promise<number> {
  let count = 0;
  for await (const _ of items) count++;
  return count;
}

function mapCalls({ path, key, value, count }: Work): Calls {
  const [map, bytes, upper] = [client.map(path), Buffer.from(value), value.toUpperCase()];
  const keys = () => Array.from({ length: count }, (_, at) => `k${String(at).padStart(19, "0")}`);
  const synced = async (signal?: AbortSignal) => {
    const watch = await map.watch({ signal });
    let entries = 0;
    while ((await watch.next()).value?.type === "added") entries++;
    return { watch, entries };
  };
  return {
    Put: async () => (await map.put(key, value)) > 0,
    PutBinary: async () => (await map.put(key, bytes)) > 0,
    Get: async () => (await map.get(key)) === value,
    Update: async () =>
      [value, upper].includes(String(await map.update(key, (old) => (old === value ? upper : value)))),
    List: async () => (await countOf(map.entries())) === count,
    Watch: {
      open: async (signal) => {
        const { watch } = await synced(signal);
        return async () => (await map.put(key, value)) > 0 && (await watch.next()).value?.type === "updated";
      },
    },
    Sync: async () => {
      const { watch, entries } = await synced();
      watch.close();
      return entries === count;
    },
    WriteKeys: () =>
      client.transact((it) => {
        for (const key of keys()) map.within(it).put(key, value);
        return true;
      }),
    ReadKeys: () =>
      client.transact(async (it) => (await map.within(it).getMany(keys())).every((it) => it === value)),
    AddToCounters: async () => {
      const sums = await client.transact((it) =>
        keys().map((key) => client.counter(`${path}/${key}`).within(it).add()),
      );
      return sums.every((sum) => sum.value > 0);
    },
  };
}

function dataCalls({ path, key, value, count }: Work): Calls {
  const [set, multimap, cell] = [client.set(path), client.multimap(path), client.value(path)];
  const [queue, topic, ids] = [client.queue(path), client.topic(path), client.ids(path)];
  return {
    MultimapPut: async () => (await multimap.put(key, "new")) && multimap.remove(key, "new"),
    MultimapGet: async () => (await multimap.get(key)).length === count,
    SetAdd: async () => (await set.add("new")) && set.remove("new"),
    SetContains: () => set.has(key),
    ValueSet: async () => (await cell.set(value)) > 0,
    ValueGet: async () => (await cell.get()) === value,
    CounterAdd: async () => (await client.counter(path).add()) > 0,
    NextId: async () => (await ids.next()) > 0n,
    PushAndPop: async () => (await queue.push(value).then(() => queue.pop())) === value,
    Publish: {
      open: async (signal) => {
        const messages = await topic.subscribe({ signal });
        return async () => (await topic.publish(value).then(() => messages.next())).value === value;
      },
    },
  };
}

function coordinationCalls({ path, key, value, count }: Work): Calls {
  const [limiter, requests] = [client.rateLimiter(path, RATE), client.rateLimiter(`${path}/requests`, RATE)];
  const isValid = (grant: Grant) => grant.validFor > 0;
  return {
    Lock: () => client.lock(path).run(isValid),
    ReadLock: () => client.lock(path).runShared(isValid),
    Semaphore: () => client.semaphore(path, PLENTY).run(isValid),
    Election: () => client.election(path).run(isValid),
    Join: () => client.group(path).run(isValid, { data: value }),
    Members: async () => (await client.group(path).members()).length === count,
    RateLimit: async () => (await limiter.tryAcquire(key)).isPermitted,
    MeteredCall: async () => {
      const { isPermitted } = await RateLimiter.tryAcquireAll([
        [requests, key, 1],
        [limiter, key, 2],
      ]);
      await limiter.settle(key, { estimated: 2, actual: 1 });
      return isPermitted;
    },
    ShardOwner: async () => (await client.shards(path, count).ownerOf(key))?.member === "owner",
  };
}

function journalCalls({ path, value, count }: Work): Calls {
  const journal = client.journal(path);
  return {
    Append: async () => (await journal.append(value)) !== "",
    AppendToFollower: {
      open: async (signal) => {
        const items = await journal.follow("now", { signal });
        return async () => (await journal.append(value)) === (await items.next()).value?.position;
      },
    },
    ReadJournal: async () => {
      let page = await journal.read("beginning", { limit: 4096 });
      let items = page.items.length;
      for (; page.remaining > 0; items += page.items.length)
        page = await journal.read(page.end, { limit: 4096 });
      return items === count;
    },
    RewindAndAdvance: {
      open: async () => {
        const reader = await journal.reader("reader", "beginning");
        return async () => {
          await reader.rewind("beginning");
          const page = await reader.nextPage({ limit: 1 });
          await reader.advance(page);
          return page.items.length === 1;
        };
      },
    },
  };
}

function taskCalls({ path, key, value }: Work): Calls {
  const tasks = client.taskQueue(path);
  return {
    Submit: async () => (await tasks.submit(value)).isNew,
    Abort: async () => (await tasks.submit(value, { key })).isNew && tasks.abort({ key }),
    Complete: async () => (await tasks.wait((await tasks.submit(value, KEPT)).id)) === "done",
    AwaitResult: async () => (await tasks.result((await tasks.submit(value, KEPT)).id)) === value,
  };
}

/** Repeats a call until the time is up, or it has made the `most` calls. */
async function measure(call: Call, work: Work, most = Infinity): Promise<number[]> {
  const millis = [];
  const end = performance.now() + work.seconds * 1000;
  for (
    let begun;
    ((begun = performance.now()) < end && millis.length < most) || millis.length <= LEAST_CALLS;
  ) {
    if (!(await call())) throw new Error(`${work.operation} has got the wrong result`);
    millis.push(performance.now() - begun);
  }
  return millis;
}

/** Measures a call that a handler makes. The number and size of one task's steps are limited. */
async function measureInHandler(work: Work): Promise<number[]> {
  const [tasks, stop] = [client.taskQueue(work.path), new AbortController()];
  let steps = 0;
  const step = async (attempt: Attempt<unknown>) =>
    (await attempt.step(`${steps++}`, () => work.value)) === work.value;
  const progress = (attempt: Attempt<unknown>) => attempt.progress(work.value).then(() => true);
  const call = work.operation === "RunStep" ? step : progress;
  let measuring: Promise<number[]> = Promise.resolve([]);
  const handler = async (attempt: Attempt<unknown>): Promise<void> => {
    stop.abort();
    await (measuring = measure(() => call(attempt), work, Math.min(500, 700_000 / work.value.length)));
  };
  await tasks.submit("");
  await tasks.work(handler, { signal: stop.signal });
  return measuring;
}

async function respond(work: Work): Promise<number[] | null> {
  if (["RunStep", "Progress"].includes(work.operation)) return measureInHandler(work);
  const kinds = [mapCalls, dataCalls, coordinationCalls, journalCalls, taskCalls];
  const found = kinds.map((calls) => calls(work)[work.operation]).find(Boolean);
  if (!found) return null;
  const closing = new AbortController();
  try {
    return await measure("open" in found ? await found.open(closing.signal) : found, work);
  } finally {
    closing.abort();
  }
}

console.log(JSON.stringify("ready"));
for await (const line of createInterface(process.stdin)) {
  console.log(JSON.stringify(await respond(JSON.parse(line) as Work)));
}
