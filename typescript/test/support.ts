import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

// Don't let the developer's own cluster and credentials affect the tests.
for (const name of Object.keys(process.env))
  if (name.startsWith("ATOMIX_")) Reflect.deleteProperty(process.env, name);

export const BINARY = process.env.ATOMIX ?? "atomix";
/** The options of a test, whose timeout only a hang should reach. */
export const PATIENT = { timeout: 180_000 };
export const QUIET = { warn: () => undefined };

export function uniquePath(): string {
  return `/${randomUUID()}`;
}

export async function until(condition: () => unknown): Promise<void> {
  while (!(await condition())) await sleep(20);
}

export async function aborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, "abort");
}

export function temporaryFolder(): { path: string } & Disposable {
  const path = mkdtempSync(join(tmpdir(), "atomix-test-"));
  return { path, [Symbol.dispose]: () => rmSync(path, { recursive: true, force: true }) };
}

/** A child process, which is killed at the end of its block. */
export class Program implements AsyncDisposable {
  readonly child: ChildProcessWithoutNullStreams;
  readonly #lines: AsyncIterator<string, undefined>;
  readonly #closed: Promise<unknown[]>;
  #errors = "";

  constructor([command = "", ...words]: string[], variables: Record<string, string> = {}, cwd = ".") {
    this.child = spawn(command, words, { cwd, env: { ...process.env, ...variables } });
    this.#closed = once(this.child, "close");
    this.#lines = createInterface(this.child.stdout)[Symbol.asyncIterator]();
    this.child.stderr.on("data", (text) => (this.#errors += String(text)));
  }

  /** Runs a module in which `atomix` is a client. */
  static withClient(url: string, code: string): Program {
    const head = 'import { Client } from "atomix-client"; const atomix = new Client();';
    return new Program([process.execPath, "--input-type=module", "-e", head + code], { ATOMIX_URL: url });
  }

  async line(): Promise<string> {
    const { value } = await this.#lines.next();
    if (value !== undefined) return value;
    await this.#closed;
    throw new Error(`the program has ended: ${this.#errors}`);
  }

  /** Waits for the program to exit by itself. */
  async succeeds(): Promise<void> {
    const [code, signal] = await this.#closed;
    if (code !== 0)
      throw new Error(
        `${this.child.spawnargs.join(" ")} failed (${String(code ?? signal)}): ${this.#errors}`,
      );
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.child.kill("SIGKILL");
    await this.#closed;
  }
}
