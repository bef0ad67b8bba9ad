// Installs the tarball outside the checkout, and runs the manual's programs with it.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { after, test } from "node:test";
import { Client } from "atomix-client";
import { startServer } from "atomix-client/testing";
import { buildSync, transformSync } from "esbuild";
import { programs } from "./manual.js";
import { freeAddresses } from "./ports.js";
import { PATIENT, Program, temporaryFolder, until } from "./support.js";

const [project, elsewhere] = [temporaryFolder(), temporaryFolder()];
const server = await startServer({ servers: 3 });
const atomix = new Client(server.url);
after(async () => {
  await atomix.close();
  for (const folder of [project, elsewhere]) folder[Symbol.dispose]();
});

const run = (command: string, ...words: string[]) =>
  execFileSync(command, words, { cwd: project.path, encoding: "utf8" });
const tarball = execFileSync(process.execPath, ["build/tools/pack.js", project.path], {
  encoding: "utf8",
}).trim();
writeFileSync(`${project.path}/package.json`, "{}");
// The folders stand in for the registry, so that this test needs no network.
const dependencies = ["eventsource-parser", "@standard-schema/spec", "zod"].map((name) =>
  resolve("node_modules", name),
);
run("npm", "install", "--offline", "--ignore-scripts", "--no-audit", "--no-fund", tarball, ...dependencies);

function write(name: string, code: string): string {
  writeFileSync(`${project.path}/${name}`, code);
  return name;
}

/** Compiles one of the manual's programs, and returns its file. */
function example(name: string): string {
  const source = programs().get(name)?.replace("http://127.0.0.1:8700", server.url) ?? assert.fail(name);
  return write(`${name}.mjs`, transformSync(source, { loader: "ts", target: "node20" }).code);
}

function start(words: string[], variables = {}): Program {
  return new Program([process.execPath, ...words], { ATOMIX_URL: server.url, ...variables }, project.path);
}

function bundle(file: string, format: "esm" | "cjs"): string {
  const outfile = `${elsewhere.path}/${format}-${file.replace(/\..*/, format === "esm" ? ".mjs" : ".cjs")}`;
  const options = {
    bundle: true,
    minify: true,
    keepNames: true,
    platform: "node",
    target: "node20",
  } as const;
  buildSync({ ...options, entryPoints: [`${project.path}/${file}`], format, outfile });
  return outfile;
}

test("the README's example runs with import, with require and in bundles", PATIENT, async () => {
  const imported = example("readme");
  const body = programs()
    .get("readme")
    ?.replace(/import .*/, "")
    .replace("http://127.0.0.1:8700", server.url);
  const required = write(
    "readme.cjs",
    `const { Client } = require("atomix-client"); (async () => {${body ?? ""}})();`,
  );
  // This is how Node.js before 20.19 loads the package.
  const old = "require_module" in process.features ? ["--no-experimental-require-module"] : [];
  for (const words of [
    [imported],
    [required],
    [...old, required],
    [bundle(imported, "esm")],
    [bundle(required, "cjs")],
  ]) {
    await using program = start(words);
    await program.succeeds();
    assert(await atomix.map("/reports").remove("nightly"), words.join(" "));
  }
});

test("the type declarations work in both module systems", PATIENT, () => {
  const code = `import { Client } from "atomix-client";
    import { startServer } from "atomix-client/testing";
    export async function main(): Promise<number | undefined> {
      await using atomix = new Client((await startServer()).url);
      // @ts-expect-error A value has the wrong type.
      await atomix.map<number>("/a").put("a", "b");
      return atomix.map<number>("/a").get("a");
    }`;
  const options =
    "--noEmit --strict --lib es2022 --skipDefaultLibCheck --module node16 --types node --typeRoots".split(
      " ",
    );
  const files = [write("types.mts", code), write("types.cts", code)];
  run(
    process.execPath,
    resolve("node_modules/typescript/bin/tsc"),
    ...options,
    resolve("node_modules/@types"),
    ...files,
  );
});

test("a bundled lock survives an event loop that is blocked for two session timeouts", PATIENT, async () => {
  const code = `import { writeSync } from "node:fs";
    import { Client } from "atomix-client";
    const atomix = new Client({ sessionTimeout: 4000 });
    await atomix.lock("/blocked").run(async (guard) => {
      writeSync(1, "held\\n");
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 8000);
      guard.check();
      await atomix.counter("/written").add();
    });`;
  await using program = start([bundle(write("blocked.mjs", code), "esm")]);
  assert.equal(await program.line(), "held");
  assert.equal(await atomix.lock("/blocked").run(() => atomix.counter("/written").get()), 1);
  await program.succeeds();
});

test("the guide's short programs run", PATIENT, async () => {
  for (const name of ["lock", "data", "test"]) {
    await using program = start([example(name)]);
    await program.succeeds();
  }
  await using watcher = start([example("watch")]);
  assert.match(await watcher.line(), /tea/);
});

test(
  "the guide's front end limits, submits, streams and cancels while the leader is killed",
  PATIENT,
  async () => {
    const [address = ""] = await freeAddresses(1);
    await using _web = start([example("web")], { PORT: address.replace(/.*:/, "") });
    await using _worker = start([example("worker")]);
    const call = (method: string, path: string) =>
      fetch(`http://${address}${path}`, { method, headers: { "x-tenant": "acme" } });
    await until(() => call("GET", "/").catch(() => false));

    const { id } = (await (await call("POST", "/jobs")).json()) as { id: string };
    const events = (await call("GET", `/jobs/${id}`)).body?.pipeThrough(new TextDecoderStream()).getReader();
    assert(events);
    const readUntil = async (pattern: RegExp) => {
      for (let text = ""; !pattern.test(text);) text += (await events.read()).value ?? assert.fail(text);
    };
    await readUntil(/"progress":\d/);
    const { leader } = (await (await fetch(`${server.url}/v1/cluster/status`)).json()) as { leader: number };
    assert(
      (await fetch(`${server.url}/v1/dev/servers?server=${leader}&condition=killed`, { method: "PUT" })).ok,
    );
    assert.equal((await call("DELETE", `/jobs/${id}`)).status, 204);
    await readUntil(/"outcome":"removed"/);
    await until(async () => (await call("POST", "/jobs")).status === 429);
  },
);
