/**
 * Runs the test files of one suite, or of both without an argument. `sdk` needs only Node.js, chatd and chatctl.
 * `browser` has every file that drives Chromium, packs the SDK or runs a system tool other than tar.
 */

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";

/** An import of the helpers for Chromium or the package, or the start of a program by its name in `PATH`. */
const NEEDS_TOOLS = /support\/(browser|project)\.js"|\b(execFile|spawn)(Sync)?\)?\(\s*"(?!node"|tar")/;
const FLAGS = [
  "--test",
  "--test-concurrency=1",
  "--test-timeout=600000",
  "--test-reporter=./tests/support/reporter.js",
];

const suite = process.argv[2];
const files = readdirSync("tests")
  .filter((name) => name.endsWith(".test.ts"))
  .map((name) => `tests/${name}`)
  .filter((path) => !suite || suite === (NEEDS_TOOLS.test(readFileSync(path, "utf8")) ? "browser" : "sdk"));
assert.ok(files.length > 0, `there is no suite named ${suite}`);
process.exitCode = spawnSync("tsx", [...FLAGS, ...files], { stdio: "inherit" }).status ?? 1;
