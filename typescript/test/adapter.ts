// The adapter for the suite in `python/tests/clients`, whose README describes the commands. It never passes a
// guard to a write, because the package fences implicitly.

import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { connect } from "node:net";
import { createInterface } from "node:readline";
import * as atomix from "atomix-client";
import { z } from "zod";

interface Settings {
  url: string;
  runner: string;
  path: string;
  timeout: number;
  session_timeout: number;
}

type Command = Record<"op" | "key" | "value" | "note" | "task" | "message" | "name" | "result", string> &
  Record<"after" | "from" | "to" | "id", string> & { undo?: boolean } & Record<
    "concurrency" | "permits" | "shards" | "max_bytes" | "seconds",
    number
  > &
  Record<"requests" | "tokens" | "estimated" | "actual", number>;
type Send = (result: unknown) => void;

/** What the calling code runs under. */
interface Context {
  guard?: atomix.Guard;
  attempt?: atomix.Attempt<string>;
  shard?: atomix.Shard;
  step?: atomix.Step<unknown>;
}

const settings = JSON.parse(process.argv[2] ?? "") as Settings;
const { path } = settings;
const [host, port] = settings.runner.split(":");
const client = new atomix.Client({
  urls: settings.url,
  timeout: settings.timeout * 1000,
  sessionTimeout: settings.session_timeout * 1000,
});
const User = z.object({ notes: z.array(z.string()) });
const map = client.map(`${path}/map`, z.string());
const users = client.map(`${path}/users`, User);
const counter = client.counter(`${path}/counter`);
const tasks = client.taskQueue(`${path}/tasks`, z.string());
const topic = client.topic(`${path}/topic`, z.string());
const ids = client.ids(`${path}/ids`);
const journal = client.journal(`${path}/journal`, z.string());
const reader = () => journal.reader("billing", "beginning");
const limiter = (name: string) =>
  client.rateLimiter(`${path}/${name}`, { limit: 1, period: 3_600_000, burst: 10 });
const withNote = (note: string) => (user?: z.infer<typeof User>) => ({
  notes: [...(user?.notes ?? []), note],
});

/** Opens a scope and runs its commands. Returns the command that has ended it, unless `run` did. */
async function openScope(
  greeting: object,
  run: (command: Command, send: Send) => Promise<object | "stop">,
): Promise<Command | undefined> {
  const socket = connect({ host, port: Number(port), noDelay: true });
  const write = (message: object) => socket.write(JSON.stringify(message) + "\n");
  try {
    write(greeting);
    for await (const line of createInterface(socket)) {
      const command = JSON.parse(line) as Command;
      if (command.op === "return") return command;
      const reply = await run(command, (ok) => write({ ok }));
      if (reply === "stop") break;
      write(reply);
    }
    return undefined;
  } finally {
    socket.end();
  }
}

function nameOf(error: unknown): string {
  if (error instanceof atomix.Lost) return "lost";
  if (error instanceof atomix.Unmet) return "unmet";
  return error instanceof atomix.AtomixError && error.effect !== "done" ? error.effect : "other";
}

async function aborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, "abort");
}

/** Runs a scope, and returns or throws what the runner wants. */
async function serve(greeting: object, context: Context = {}): Promise<unknown> {
  const { guard, attempt, shard } = context;
  const ending = await openScope(greeting, async (command, send) => {
    const { op, name } = command;
    if (op === "await_loss" && guard) {
      await aborted(guard.signal);
      guard.check();
    }
    if (op === "await_stop" && shard) return aborted(shard.stopping).then(() => "stop");
    if (op === "sleep" && attempt)
      return attempt.sleep(name, command.seconds * 1000).then(() => ({ ok: null }));
    if (op === "step" && attempt) {
      return {
        ok: await attempt.step(name, (step) => serve({ scope: "step", key: step.key }, { ...context, step })),
      };
    }
    try {
      return { ok: (await call(command, send, context)) ?? null };
    } catch (error) {
      return { error: nameOf(error), text: String(error) };
    }
  });
  if (ending?.result === "fail") throw new Error("the scenario says so");
  if (ending?.result === "dead") throw new atomix.Dead("the scenario says so");
  if (ending?.result === "postpone") throw new atomix.Postpone("the scenario says so", { after: 1 });
  // The runner sends `null` for no value.
  return typeof ending?.value === "string" ? ending.value : undefined;
}

async function call(command: Command, send: Send, context: Context): Promise<unknown> {
  switch (command.op) {
    case "get":
      return map.get(command.key);
    case "put":
      await map.put(command.key, command.value);
      return null;
    case "add":
      await counter.add();
      return null;
    case "update":
      await users.update(command.key, withNote(command.note));
      return null;
    case "submit":
      await tasks.submit(command.task);
      return null;
    case "publish":
      return topic.publish(command.message);
    case "transact":
      return client.transact((transaction) => transact(transaction, context));
    case "lock":
      await client
        .lock(`${path}/lock`)
        .run((guard) => serve({ scope: "lock", token: Number(guard.token) }, { ...context, guard }));
      return null;
    case "work":
      return tasks.work(handle, { concurrency: command.concurrency, undo: command.undo ? undo : undefined });
    case "progress":
      return context.attempt?.progress(command.value);
    case "result":
      return tasks.result(command.id);
    case "join":
      return client
        .shards(`${path}/shards`, command.shards)
        .work(own, { name: command.name, data: "", grace: 0 });
    case "block": {
      const script = `const socket = require("net").connect(${port ?? ""}, "${host ?? ""}");
        socket.on("data", () => socket.destroy()).write('{"scope": "blocked"}\\n');`;
      return void spawnSync(process.execPath, ["-e", script]);
    }
    case "watch":
    case "view":
    case "subscribe":
    case "follow":
    case "follow_task":
      return stream(command, send);
    default:
      return callResource(command, context);
  }
}

async function callResource(command: Command, context: Context): Promise<unknown> {
  const { key, value } = command;
  switch (command.op) {
    case "set_add":
      return client.set(`${path}/set`).add(value);
    case "multimap_put":
      return client.multimap(`${path}/multimap`).put("k", value);
    case "push":
      return client.queue(`${path}/queue`).push(value);
    case "pop":
      return client.queue(`${path}/queue`).pop();
    case "next_id":
      return String(await ids.next());
    case "set_permits":
      return client.semaphore(`${path}/semaphore`, 1).setPermits(command.permits);
    case "schedule":
      await tasks.schedule("s", { every: 1000 }, "tick");
      return null;
    case "acquire_all": {
      const { isPermitted, limits } = await atomix.RateLimiter.tryAcquireAll([
        [limiter("requests"), key, command.requests],
        [limiter("tokens"), key, command.tokens],
      ]);
      return [isPermitted, limits.map(({ remaining }) => remaining)];
    }
    case "settle":
      return limiter("tokens").settle(key, command);
    case "create_journal":
      return journal.create({ maxAge: 3_600_000, maxBytes: command.max_bytes, whenFull: "reject" });
    case "append":
      return journal.append(value);
    case "read_page": {
      const { after, end, items } = await (await reader()).nextPage({ timeout: 0 });
      return { from: after, to: end, values: items.map((item) => item.value) };
    }
    case "advance":
      return (await reader()).advance({ after: command.from, end: command.to });
    case "rewind":
      return (await reader()).rewind(command.after);
    case "process":
      return (await reader()).process((transaction, page) => transact(transaction, context, page));
    default:
      throw new Error(`${command.op} isn't valid here`);
  }
}

async function stream({ op, after, id }: Command, send: Send): Promise<void> {
  if (op === "watch") {
    for await (const event of await map.watch()) {
      if (event.type === "synced") send(["synced"]);
      else send(event.type === "removed" ? ["remove", event.key] : ["put", event.key, event.value]);
    }
  } else if (op === "view") {
    await using view = await map.view();
    for (;;) {
      send(Object.fromEntries(view));
      await view.changed();
    }
  } else if (op === "subscribe") {
    const messages = await topic.subscribe({ onGap: () => send(["gap"]) });
    send(["subscribed"]);
    for await (const message of messages) send(["message", message]);
  } else if (op === "follow_task") {
    for await (const { outcome = "pending", progress = null } of await tasks.follow(id))
      send([outcome, progress]);
  } else {
    const items = await journal.follow(after);
    send(["following"]);
    for await (const { position, value } of items) send([position, value]);
  }
}

function handle(attempt: atomix.Attempt<string>): Promise<unknown> {
  return serve({ scope: "task", task: attempt.data, attempt: attempt.number }, { guard: attempt, attempt });
}

function undo(attempt: atomix.Attempt<string>, history: atomix.History): Promise<unknown> {
  const names = history.steps.filter(({ isSleep }) => !isSleep).map(({ name }) => name);
  const steps = Object.fromEntries(names.map((name) => [name, history.output(name) ?? null]));
  return serve(
    { scope: "undo", task: attempt.data, outcome: history.outcome, steps },
    { guard: attempt, attempt },
  );
}

function own(shard: atomix.Shard): Promise<unknown> {
  return serve({ scope: "shard", shard: shard.id, token: Number(shard.token) }, { guard: shard, shard });
}

async function transact(
  transaction: atomix.Transaction,
  context: Context,
  page?: atomix.Page<string>,
): Promise<void> {
  const greeting = { scope: "transaction", values: page?.items.map((item) => item.value) };
  const ending = await openScope(greeting, async (command) => ({
    ok: (await callWithin(transaction, command, context)) ?? null,
  }));
  if (ending?.result !== "done") throw new atomix.NotDone("the scenario says so");
}

async function callWithin(
  transaction: atomix.Transaction,
  command: Command,
  context: Context,
): Promise<unknown> {
  const { op, key, value } = command;
  if (op === "get") return map.within(transaction).get(key);
  if (op === "put") map.within(transaction).put(key, value);
  else if (op === "add") counter.within(transaction).add();
  else if (op === "update") await users.within(transaction).update(key, withNote(command.note));
  else if (op === "submit") tasks.within(transaction).submit(command.task);
  else if (op === "require_absent") map.within(transaction).requireAbsent(key);
  else if (op === "complete" && context.attempt) context.attempt.within(transaction).done(value);
  else if (op === "finish_step" && context.step) context.step.within(transaction).done(value);
  else if (op === "put_outside") await map.put(key, value);
  else if (op === "append") journal.within(transaction).append(value);
  else if (op === "advance")
    (await reader()).within(transaction).advance({ after: command.from, end: command.to });
  else throw new Error(`${op} isn't valid here`);
  return undefined;
}

createInterface(process.stdin)
  .on("line", () => void serve({ scope: "caller" }))
  .on("close", () => process.exit());
