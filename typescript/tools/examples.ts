// Copies the TypeScript programs in the manual to `examples`, so that the checks of the package cover them.

import { mkdirSync, writeFileSync } from "node:fs";
import { programs } from "../test/manual.js";

mkdirSync("examples", { recursive: true });
for (const [name, code] of programs()) writeFileSync(`examples/${name}.ts`, code);
