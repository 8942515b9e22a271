/** Writes the repository's own `package.json`. npm reads only that one when it installs from a git URL. */

import { readFileSync, writeFileSync } from "node:fs";

const text = readFileSync("package.json", "utf8").replaceAll('"./dist/', '"./web/dist/');
const manifest = {
  ...(JSON.parse(text) as object),
  "//": "Generated from web/package.json by `cargo xtask generate`.",
  files: ["web/dist"],
  scripts: { prepare: "cd web && npm ci --include=dev" },
  devDependencies: undefined,
};
writeFileSync(process.argv[2] ?? "../package.json", `${JSON.stringify(manifest, undefined, 2)}\n`);
