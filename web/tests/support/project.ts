/** An application's folder outside the repository, in which the packed SDK is installed as a user would do it. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { temporaryDirectory, WEB } from "./server.js";

const TIMEOUT_MS = 540_000;

export class Project {
  readonly path = temporaryDirectory();

  /** A project that has the package's archive. */
  static async create(): Promise<Project> {
    const project = new Project();
    await project.shell(`npm pack --silent --pack-destination '${project.path}'`, WEB);
    return project;
  }

  write(files: Record<string, string>): void {
    for (const [name, text] of Object.entries(files)) {
      mkdirSync(dirname(join(this.path, name)), { recursive: true });
      writeFileSync(join(this.path, name), text);
    }
  }

  /** Resolves with the standard output. */
  async shell(script: string | undefined, cwd = this.path): Promise<string> {
    const options = { cwd, env: environment(), timeout: TIMEOUT_MS };
    const run = promisify(execFile)("sh", ["-ec", script ?? assert.fail("the page lacks this block")], options);
    return (await run.catch((error: Error & { stdout: string }) => assert.fail(error.message + error.stdout))).stdout;
  }
}

/** The variables of `npm test` would point npm at this repository. */
export function environment(): NodeJS.ProcessEnv {
  const inherited = Object.entries(process.env).filter(
    ([name]) => !/^npm_(package|config_local)|^NODE_TEST/.test(name),
  );
  const quiet = { npm_config_prefer_offline: "true", npm_config_audit: "false", NEXT_TELEMETRY_DISABLED: "1" };
  return { ...Object.fromEntries(inherited), ...quiet };
}
