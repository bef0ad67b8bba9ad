// Values never change silently.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { Client, NotDone, ResultLost, Undecodable } from "atomix-client";
import { startServer } from "atomix-client/testing";
import { z } from "zod";
import { PATIENT, uniquePath } from "./support.js";

const server = await startServer();
const atomix = new Client(server.url);
after(() => atomix.close());

/** Reads or writes a value as tagged JSON, which shows the types that Rust and Python see. */
async function raw(path: string, value?: unknown): Promise<unknown> {
  const options = value === undefined ? {} : { method: "PUT", body: JSON.stringify(value) };
  return (await fetch(`${server.url}/v1/values/value${path}?tagged=true`, options)).json();
}

test("a value is read back as it was written", PATIENT, async () => {
  const values = [
    ...[null, "", "é😀\0\n", 0, -0, 0.1, 2 ** 53, 1e300, NaN, -Infinity, 2n ** 64n + 1n, -(2n ** 127n)],
    ...[new Uint8Array([0, 255]), [[], {}], { $bytes: "mine" }, { $map: [1] }, { 2: "b", a: { $int: 1 } }],
    JSON.parse('{"__proto__": {"isAdmin": true}}') as unknown,
  ];
  const map = atomix.map<unknown, unknown>(`${uniquePath()}/a b+c?d#é%`);
  for (const [at, value] of values.entries()) {
    await map.put(at, value);
    assert.deepEqual(await map.get(at), value);
    assert.deepEqual(await map.update(at, (same) => same), value);
    assert.deepEqual(await atomix.transact((transaction) => map.within(transaction).get(at)), value);
  }
  await map.clear();
  const keys = [7, "7", "a+b &c=%", 2n ** 60n, ["a", 1]];
  await assert.rejects(map.put([new Uint8Array([1])], 0), TypeError);
  for (const [at, key] of keys.entries()) await map.put(key, at);
  const found = [];
  for await (const [key, at] of map.entries()) found[at as number] = key;
  assert.deepEqual(found, keys);
});

test("what can't be stored is rejected, and the error doesn't quote it", PATIENT, async () => {
  const cycle: unknown[] = [];
  cycle.push(cycle);
  const value = atomix.value(uniquePath());
  const values = [undefined, () => 1, Symbol(), new Map([["secret", 1]]), new Set(), new Date(), /a/, cycle];
  for (const bad of [...values, [undefined], new Array(1), new Float32Array(1), "secret\ud800", 2n ** 128n]) {
    await assert.rejects(
      value.set(bad),
      (error) => error instanceof TypeError && !/secret/.test(error.message),
    );
  }
  await assert.rejects(
    value.update(() => Promise.resolve(1)),
    /Promise/,
  );
  assert.equal(await value.get(), undefined);
});

test("a schema checks reads and writes, and may not change a value", PATIENT, async () => {
  const path = uniquePath();
  const typed = atomix.value(path, z.object({ cents: z.number() }));
  await atomix.value(path).set({ cents: "secret" });
  await assert.rejects(
    typed.get(),
    (error) => error instanceof Undecodable && /field "cents"$/.test(error.message),
  );
  await assert.rejects(typed.set({ cents: NaN }), TypeError);
  await assert.rejects(
    atomix
      .value(
        path,
        z.number().transform((cents) => cents / 100),
      )
      .set(5),
    /would change/,
  );
});

const Order = z.object({
  big: z.bigint(),
  some: z.null(),
  price: z.number(),
  ratio: z.number(),
  pair: z.array(z.number()),
  byId: z.record(z.string(), z.number()),
  lines: z.array(z.object({ sku: z.string(), weight: z.number() })),
  old: z.number().optional(),
});

test("an update keeps stored types and unknown fields", PATIENT, async () => {
  const [f64, f32] = [($f64: string) => ({ $f64 }), ($f32: string) => ({ $f32 })];
  const path = uniquePath();
  const lines = [
    { sku: "a", weight: f64("1.0"), note: "fragile" },
    { sku: "b", weight: 2.5, note: "heavy" },
  ];
  const kept = { big: { $int: "18446744073709551615" }, some: { $some: null }, hidden: f32("0.1") };
  await raw(path, {
    ...kept,
    price: f64("2.0"),
    ratio: f32("0.5"),
    pair: [1, f64("2.0")],
    byId: { $map: [[7, f64("1.0")]] },
    lines,
    old: 1,
  });
  const order = atomix.value(path, Order);
  await order.update((it) => {
    assert(it);
    const lines = it.lines.map((line) => ({ ...line, weight: line.weight * 2 })).reverse();
    const byId = { ...it.byId, 8: 3 };
    return {
      ...it,
      price: 3,
      ratio: 1,
      pair: [2, 5],
      byId,
      lines: [...lines, { sku: "c", weight: 4 }],
      old: undefined,
    };
  });
  const expected = {
    ...kept,
    price: f64("3.0"),
    ratio: f32("1.0"),
    pair: [2, f64("5.0")],
    byId: {
      $map: [
        [7, f64("1.0")],
        [8, f64("3.0")],
      ],
    },
    lines: [
      { sku: "b", weight: f64("5.0"), note: "heavy" },
      { sku: "a", weight: f64("2.0"), note: "fragile" },
      { sku: "c", weight: f64("4.0") },
    ],
  };
  assert.deepEqual(await raw(path), expected);

  const rebuild = order.update((it) => {
    assert(it);
    return { ...it, lines: it.lines.map(({ sku }) => ({ sku, weight: 0 })) };
  });
  await assert.rejects(rebuild, NotDone);
  await atomix.transact(async (transaction) => {
    const it = await order.within(transaction).get();
    assert(it);
    order.within(transaction).set(structuredClone(it));
  });
  assert.deepEqual(await raw(path), expected);
});

test("keys that JavaScript can't tell apart are an error, so an update loses neither", PATIENT, async () => {
  const stored = {
    $map: [
      [7, "number"],
      ["7", "string"],
    ],
  };
  const value = atomix.value(uniquePath());
  await raw(value.path, stored);
  await assert.rejects(
    value.update((same) => same),
    Undecodable,
  );
  assert.deepEqual(await raw(value.path), stored);
});

test("a write that has taken effect says so, even if its schema throws", PATIENT, async () => {
  const path = uniquePath();
  await atomix.queue(path).push("not a URL");
  await assert.rejects(
    atomix
      .queue(
        path,
        z.string().refine((it) => new URL(it).host),
      )
      .pop(),
    ResultLost,
  );
});

test("a counter is never rounded", PATIENT, async () => {
  const path = uniquePath();
  const [small, large] = [atomix.counter(path), atomix.counter(path, BigInt)];
  await small.set(Number.MAX_SAFE_INTEGER);
  await assert.rejects(small.add(2), ResultLost);
  await assert.rejects(small.get(), Undecodable);
  await assert.rejects(small.add(0.5), RangeError);
  assert(await large.compareAndSet(2n ** 53n + 1n, 2n ** 60n + 1n));
  const [read, sum] = await atomix.transact(async (transaction) => {
    const sum = large.within(transaction).add(2);
    return [await large.within(transaction).get(), sum] as const;
  });
  assert.deepEqual([read, sum.value], [2n ** 60n + 3n, 2n ** 60n + 3n]);
});
