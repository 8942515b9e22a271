/**
 * Runs the test files of the named suites, or all but `frameworks`. `--filter=TEXT` selects files by their path.
 * `basic` and `sdk` need only Node.js, chatd and chatctl. `browser` has every file that drives Chromium, packs the SDK
 * or runs a system tool other than tar.
 */

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";

const BASIC = /^tests\/(features|messages|old-data|text|threads|vectors)\.test/;
/** An import of the helpers for Chromium or the package, or the start of a program by its name in `PATH`. */
const NEEDS_TOOLS = /support\/(browser|project)\.js"|\b(execFile|spawn)(Sync)?\)?\(\s*"(?!node"|tar")/;
const FLAGS = ["--test", "--test-timeout=600000", "--test-reporter=./tests/support/reporter.js"];
/** How many files of each suite run at once. The SDK's tests mostly wait. */
const CONCURRENCY: Record<string, number | undefined> = {
  basic: availableParallelism(),
  sdk: 2 * availableParallelism(),
  browser: availableParallelism(),
  frameworks: 1,
};

function suiteOf(path: string): string {
  if (path.startsWith("tests/frameworks/")) return "frameworks";
  if (NEEDS_TOOLS.test(readFileSync(path, "utf8"))) return "browser";
  return BASIC.test(path) ? "basic" : "sdk";
}

const { positionals, values } = parseArgs({
  allowPositionals: true,
  options: { filter: { type: "string", default: "" } },
});
const paths = ["tests", "tests/frameworks"]
  .flatMap((folder) => readdirSync(folder).map((name) => `${folder}/${name}`))
  .filter((path) => path.endsWith(".test.ts") && `web/${path}`.includes(values.filter));
for (const suite of positionals.length > 0 ? positionals : ["basic", "sdk", "browser"]) {
  const concurrency = CONCURRENCY[suite];
  assert.ok(concurrency, `there is no suite named ${suite}`);
  const files = paths.filter((path) => suiteOf(path) === suite);
  assert.ok(files.length > 0 || values.filter, `the suite ${suite} has no files`);
  if (files.length === 0) continue;
  const run = spawnSync("tsx", [...FLAGS, `--test-concurrency=${concurrency}`, ...files], { stdio: "inherit" });
  if (run.status !== 0) process.exitCode = 1;
}
