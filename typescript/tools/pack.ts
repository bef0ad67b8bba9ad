// Writes the tarball of the built package to the folder in the first argument, and prints its path.

import { execFileSync } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";

const destination = resolve(process.argv[2] ?? ".");
// Pack a copy without scripts, because npm would otherwise rebuild the package while other checks use it.
const folder = mkdtempSync(join(tmpdir(), "atomix-pack-"));
try {
  for (const name of ["dist", "README.md", "LICENSE"]) cpSync(name, join(folder, name), { recursive: true });
  const manifest = JSON.parse(readFileSync("package.json", "utf8")) as object;
  const published = { ...manifest, scripts: undefined, devDependencies: undefined, prettier: undefined };
  writeFileSync(join(folder, "package.json"), JSON.stringify(published, undefined, 2));
  const name = execFileSync("npm", ["pack", "--silent", "--pack-destination", destination], { cwd: folder });
  console.log(join(destination, name.toString().trim()));
} finally {
  rmSync(folder, { recursive: true });
}
