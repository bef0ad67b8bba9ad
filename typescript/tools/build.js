// Builds the package into `dist`, once for `import` and once for `require`. npm runs this script when it
// packs the package or installs it from a checkout. With `--tools`, it also compiles the tests and tools into
// `build`.

import { execSync } from "node:child_process";
import { cpSync, existsSync, readdirSync, rmSync, writeFileSync } from "node:fs";

if (!existsSync("node_modules/esbuild")) {
  // The settings of the npm that runs this script are meant for the application's project.
  const variables = Object.entries(process.env).filter(
    ([name]) => !/^npm_config_(.*prefix|global|install_links|omit)$/i.test(name),
  );
  const install = "npm ci --include=dev --ignore-scripts --prefer-offline --no-audit --no-fund";
  execSync(install, { env: Object.fromEntries(variables), stdio: ["ignore", 2, 2] });
}
const { buildSync } = await import("esbuild");

/** @type {import("esbuild").BuildOptions} */
const shared = {
  bundle: true,
  platform: "node",
  target: "node20",
  packages: "external",
  logLevel: "warning",
};
const thread = buildSync({
  ...shared,
  entryPoints: ["src/sessions/renewal-thread.ts"],
  format: "cjs",
  write: false,
});
const define = { RENEWAL_THREAD: JSON.stringify(thread.outputFiles[0]?.text) };

rmSync("dist", { recursive: true, force: true });
execSync("node node_modules/typescript/bin/tsc --project tsconfig.build.json", { stdio: ["ignore", 2, 2] });
cpSync("dist/esm", "dist/cjs", { recursive: true });
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
for (const format of /** @type {const} */ (["esm", "cjs"])) {
  buildSync({
    ...shared,
    entryPoints: ["src/index.ts", "src/testing.ts"],
    format,
    define,
    outdir: `dist/${format}`,
  });
}

if (process.argv.includes("--tools")) {
  const files = ["test", "tools"].flatMap((folder) => readdirSync(folder).map((name) => `${folder}/${name}`));
  rmSync("build", { recursive: true, force: true });
  // Without bundling, they import the built package by its name, as an application does.
  const entryPoints = files.filter((file) => file.endsWith(".ts"));
  buildSync({ platform: "node", target: "node20", format: "esm", entryPoints, outdir: "build" });
}
