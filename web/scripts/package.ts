/** Compiles the SDK into `dist`, as ES modules and as CommonJS. */

import { execFileSync } from "node:child_process";
import { rmSync, writeFileSync } from "node:fs";

const COMMONJS = ["--module", "commonjs", "--moduleResolution", "bundler", "--verbatimModuleSyntax", "false"];

rmSync("dist", { recursive: true, force: true });
for (const flags of [[], [...COMMONJS, "--outDir", "dist/cjs"]]) {
  execFileSync("tsc", ["-p", "tsconfig.package.json", "--noCheck", ...flags], { stdio: "inherit" });
}
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
