// Prints results in the form that `cargo xtask test` counts: a line per test, and the totals last.
import { inspect } from "node:util";

/** @param {AsyncIterable<import("node:test/reporters").TestEvent>} events */
export default async function* report(events) {
  const counts = { passed: 0, failed: 0, skipped: 0 };
  for await (const { type, data } of events) {
    if (type === "test:stdout" || type === "test:stderr") {
      yield data.message;
    } else if (type === "test:diagnostic" && data.file) {
      yield `  ${data.message}\n`;
    } else if (type === "test:pass" && data.skip) {
      counts.skipped++;
      yield `SKIPPED: ${data.name}: ${data.skip}\n`;
    } else if (type === "test:pass") {
      counts.passed++;
      yield `test ${data.name} ... ok <${(data.details.duration_ms / 1000).toFixed(3)}s>\n`;
    } else if (type === "test:fail") {
      counts.failed++;
      yield `test ${data.name} ... FAILED\n${inspect(data.details.error.cause ?? data.details.error)}\n`;
    }
  }
  yield `${counts.passed} passed, ${counts.failed} failed, ${counts.skipped} skipped\n`;
}
