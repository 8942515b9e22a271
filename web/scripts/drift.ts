/** Fails if a committed file differs from what `npm run generate` would write. */

import { execFileSync } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { build } from "vite";

function contents(directory: string): Map<string, string> {
  return new Map(readdirSync(directory).map((name) => [name, readFileSync(join(directory, name), "utf8")]));
}

function outOfDate(path: string): void {
  console.log(`${join("web", path)} is out of date: run \`cargo xtask generate\``);
  process.exitCode = 1;
}

function compare(committed: string, generated: string): void {
  const [present, wanted] = [contents(committed), contents(generated)];
  for (const name of new Set([...present.keys(), ...wanted.keys()])) {
    if (present.get(name) !== wanted.get(name)) outOfDate(join(committed, name));
  }
}

const scratch = mkdtempSync(join(tmpdir(), "chatd-web-"));
try {
  execFileSync("tsx", ["scripts/schema.ts", scratch], { stdio: "inherit" });
  compare("sdk/gen", join(scratch, "sdk/gen"));
  execFileSync("tsx", ["scripts/unicode.ts", "--check"], { stdio: "inherit" });
  await build({ logLevel: "warn", build: { outDir: join(scratch, "page") } });
  compare("../chatd/page", join(scratch, "page"));
  await build({ configFile: "vite.console.config.ts", logLevel: "warn", build: { outDir: join(scratch, "console") } });
  compare("../chatd/console", join(scratch, "console"));
  const manifest = join(scratch, "package.json");
  execFileSync("tsx", ["scripts/root-manifest.ts", manifest], { stdio: "inherit" });
  if (readFileSync(manifest, "utf8") !== readFileSync("../package.json", "utf8")) outOfDate("../package.json");
} finally {
  rmSync(scratch, { recursive: true });
}
