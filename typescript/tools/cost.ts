// Compares the CPU time of a put, a get and a task, and the rate of 64 handlers, with ioredis and BullMQ and
// with the Python package.
//
// Each client runs in its own process, with one server on the loopback interface. Both servers sync every
// write to disk, and the clients take turns in each round. Set ATOMIX to an optimized binary, because the
// default is a debug build.

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { freeAddresses } from "../test/ports.js";
import { BINARY, Program, temporaryFolder } from "../test/support.js";

const USAGE = `typescript/check cost [--rounds 7] [--calls 2000] [--python python3]
Needs redis-server, and a Python with the packages h11 and httptools.`;
const ROWS = { put: "put", get: "get", drain: "task, 64 handlers" };

const { values: options } = parseArgs({
  options: {
    rounds: { type: "string", default: "7" },
    calls: { type: "string", default: "2000" },
    python: { type: "string", default: "python3" },
    help: { type: "boolean", short: "h" },
  },
});
const [rounds, calls] = [Number(options.rounds), Number(options.calls)];
if (options.help ?? ![rounds, calls].every((it) => Number.isInteger(it) && it > 0)) {
  console.log(USAGE);
  process.exit(options.help ? 0 : 2);
}

/** The microseconds of CPU time for one call, and the calls per second. */
type Cost = Record<"client" | "server" | "rate", number>;

function cpuMicros({ child }: Program): number {
  const folder = `/proc/${child.pid ?? 0}/task`;
  const nanos = readdirSync(folder).map((thread) =>
    parseInt(readFileSync(`${folder}/${thread}/schedstat`, "utf8")),
  );
  return nanos.reduce((sum, it) => sum + it, 0) / 1000;
}

async function measure(client: Program, server: Program, call: string): Promise<Cost> {
  const ask = async (call: string) => {
    client.child.stdin.write(`${call} ${calls}\n`);
    return JSON.parse(await client.line()) as { cpu: number; seconds: number };
  };
  if (call === "drain") await ask("fill");
  const before = cpuMicros(server);
  const { cpu, seconds } = await ask(call);
  return { client: (cpu * 1e6) / calls, server: (cpuMicros(server) - before) / calls, rate: calls / seconds };
}

function median(costs: Cost[], figure: keyof Cost): string {
  const sorted = costs.map((cost) => cost[figure]).sort((a, b) => a - b);
  return (sorted[Math.floor(sorted.length / 2)] ?? NaN).toFixed(0);
}

using folder = temporaryFolder();
const [native = "", http = "", redisAddress = ""] = await freeAddresses(3);
const serve = `serve --data-dir data --listen ${native} --bootstrap ${native} --http ${http}`;
const flags = `--bind ${redisAddress.replace(":", " --port ")} --appendonly yes --appendfsync always`;
await using atomix = new Program([BINARY, ...serve.split(" ")], {}, folder.path);
await using redis = new Program(["redis-server", ...flags.split(" "), "--save", ""], {}, folder.path);
while (!(await redis.line()).includes("Ready to accept"));

const script = new URL("cost-client.js", import.meta.url).pathname;
const python = join(process.env.REPOSITORY ?? "..", "python");
await using theirs = new Program([process.execPath, script, "redis", redisAddress]);
await using ours = new Program([process.execPath, script, "atomix", http]);
await using sibling = new Program([options.python, "-B", "-m", "tools.cost_client", http], {
  PYTHONPATH: `${python}/src:${python}`,
});
const pairs = [
  [theirs, redis],
  [ours, atomix],
  [sibling, atomix],
] as const;

console.log("| Median µs of CPU time, client + server | ioredis and BullMQ | TypeScript | Python, asyncio |");
console.log("|---|--:|--:|--:|");
for (const [call, name] of Object.entries(ROWS)) {
  const columns = pairs.map((): Cost[] => []);
  // Two extra rounds let Node.js compile the code.
  for (let round = -1; round <= rounds; round++) {
    for (const [at, [client, server]] of pairs.entries()) {
      const cost = await measure(client, server, call);
      if (round > 0) columns[at]?.push(cost);
    }
  }
  console.log(
    `| ${name} | ${columns.map((it) => `${median(it, "client")} + ${median(it, "server")}`).join(" | ")} |`,
  );
  if (call === "drain")
    console.log(`| tasks per second | ${columns.map((it) => median(it, "rate")).join(" | ")} |`);
}
