/// <reference lib="esnext.disposable" preserve="true" />

import { spawn } from "node:child_process";
import { once } from "node:events";
import { Socket } from "node:net";

/**
 * Runs the server, and kills it at the end of the input. That comes even if the tests crash or are killed.
 */
const SUPERVISOR = `
const [binary, ...words] = process.argv.slice(1);
const server = require("node:child_process").spawn(binary, words, { stdio: ["ignore", 1, 2] });
server.on("error", (error) => console.error(error.message)).on("close", () => process.exit());
process.stdin.resume().on("close", () => server.kill("SIGKILL"));`;

export interface ServerOptions {
  /**
   * The path of the `atomix` program. The default is the `ATOMIX` variable, or else `atomix` on the `PATH`.
   */
  binary?: string | undefined;
  /** The number of servers in the cluster. The default is 1. */
  servers?: number | undefined;
}

export interface TestServer extends AsyncDisposable {
  /** What to pass to `new Client`. */
  readonly url: string;
  /** The address for Rust clients and the command line. */
  readonly cluster: string;
  close(): Promise<void>;
}

/** Starts a real, empty cluster in memory, on free ports. It stops when you close it or the process exits. */
export async function startServer({ binary, servers = 1 }: ServerOptions = {}): Promise<TestServer> {
  // Don't let the server see the developer's own cluster and credentials.
  const variables = Object.entries(process.env).filter(([name]) => !/^(ATOMIX_|NODE_OPTIONS$)/.test(name));
  const words = [
    binary ?? process.env.ATOMIX ?? "atomix",
    "dev",
    `--servers=${servers}`,
    "--http=127.0.0.1:0",
  ];
  const child = spawn(process.execPath, ["-e", SUPERVISOR, "--", ...words], {
    env: Object.fromEntries(variables),
    // The clients still need the server while they close after Ctrl-C.
    detached: true,
  });
  const exited = once(child, "close");
  const close = async (): Promise<void> => {
    for (const handle of handles) handle.ref();
    child.stdin.destroy();
    await exited;
  };
  const handles = [child, ...[child.stdin, child.stdout, child.stderr].filter((it) => it instanceof Socket)];

  let output = "";
  const exported = (name: string): string =>
    new RegExp(`export ATOMIX_${name}=(\\S+)\\s`).exec(output)?.[1] ?? "";
  await new Promise<void>((resolve, reject) => {
    const read = (text: string): void => {
      if (exported("URL") && exported("CLUSTER")) return;
      output += text;
      if (exported("URL") && exported("CLUSTER")) resolve();
    };
    for (const stream of [child.stdout, child.stderr]) stream.setEncoding("utf8").on("data", read);
    const advice = "put `atomix` on the PATH, or set ATOMIX to its path";
    exited.then(() => reject(new Error(`the test server failed to start (${advice}): ${output}`)), reject);
  });
  for (const handle of handles) handle.unref();
  return { url: exported("URL"), cluster: exported("CLUSTER"), close, [Symbol.asyncDispose]: close };
}
