import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { copyFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { Client, Denied, NotDone } from "atomix-client";
import { freeAddresses } from "./ports.js";
import { BINARY, PATIENT, Program, temporaryFolder, until } from "./support.js";

test("a private CA, client certificates and tokens work, and can be rotated", PATIENT, async () => {
  using folder = temporaryFolder();
  const file = (name: string) => `${folder.path}/${name}`;
  const [address = "", urls = ""] = await freeAddresses(2);
  const [ca, cert, key] = [file("ours/ca.pem"), file("ours/operator.pem"), file("ours/operator.key")];
  const variables = { ATOMIX_TLS_CA: ca, ATOMIX_TLS_CERT: cert, ATOMIX_TLS_KEY: key };
  const run = (line: string, env = {}) =>
    execFileSync(BINARY, line.split(" "), { cwd: folder.path, env, encoding: "utf8", stdio: "pipe" });
  for (const name of ["ours", "theirs"]) {
    run(`cert init prod --dir ${name}`);
    run(`cert client operator --dir ${name}`);
  }
  const serve = `serve --data-dir data --listen ${address} --bootstrap ${address} --http ${urls}`;
  await using _server = new Program(
    [BINARY, ...serve.split(" "), "--tls-ca-key=ours/ca.key"],
    {},
    folder.path,
  );
  await using operator = new Client({ urls, ca, cert, key, timeout: 120_000 });
  await operator.counter("/count").add();

  // The renewal thread needs the credentials too. Its first renewal extends the lock's validity.
  const code = `import { Client } from "atomix-client";
    const atomix = new Client({ sessionTimeout: 6000 });
    await atomix.lock("/lock").run(async (guard) => {
      for (let least = Infinity; guard.validFor <= least; guard.check()) least = guard.validFor;
      await atomix.counter("/count").add();
    });`;
  const words = [process.execPath, "--input-type=module", "-e", code];
  await using program = new Program(words, { ...variables, ATOMIX_URL: urls });
  await program.succeeds();

  const strangers = [
    { ca: file("theirs/ca.pem"), cert, key },
    { ca, cert: file("theirs/operator.pem"), key: file("theirs/operator.key") },
  ];
  for (const options of strangers) {
    await using stranger = new Client({ urls, ...options });
    await assert.rejects(
      stranger.counter("/count").add(),
      (error) => error instanceof NotDone && /`ca`/.test(error.message),
    );
  }
  assert.throws(
    () => new Client({ urls, tokenFile: "secret" }),
    (error) => !String(error).includes("secret"),
  );
  assert.throws(() => new Client({ urls, ca: key }), /PEM/);

  writeFileSync(file("token"), "wrong");
  await using bearer = new Client({ urls, ca, tokenFile: file("token") });
  await assert.rejects(bearer.counter("/count").add(), Denied);
  writeFileSync(file("new"), `\uFEFF${run(`permit token add web --cluster ${address}`, variables)}\r\n`);
  copyFileSync(file("new"), file("token"));
  await until(() =>
    bearer
      .counter("/count")
      .get()
      .catch(() => false),
  );
  assert.equal(await bearer.counter("/count").add(), 3);
});
