/** Completes Vite's list of bundled licences with the texts that their packages have in no licence file. */

import { readFileSync } from "node:fs";
import type { Plugin } from "vite";

export const LICENSES = "licenses.txt";

function missingTexts(): string {
  const varint = readFileSync("node_modules/@bufbuild/protobuf/dist/esm/wire/varint.js", "utf8");
  const header = /^\/\/ Copyright.*\n(\/\/.*\n)+/.exec(varint)?.[0];
  if (header === undefined) throw new Error("varint.js of @bufbuild/protobuf no longer begins with its licence");
  return [
    "\n## @bufbuild/protobuf: Apache-2.0, (c) Buf Technologies, Inc.\n",
    readFileSync("LICENSE", "utf8"),
    "## @bufbuild/protobuf: BSD-3-Clause\n",
    header.replaceAll(/^\/\/ ?/gm, ""),
    "## Unicode data for emoji and search\n",
    readFileSync("../xtask/licenses/Unicode-3.0.txt", "utf8"),
  ].join("\n");
}

export const completeLicenses: Plugin = {
  name: "complete-licenses",
  generateBundle: {
    order: "post",
    handler(_, bundle): void {
      const file = bundle[LICENSES];
      if (file?.type !== "asset") throw new Error(`Vite has not written ${LICENSES}`);
      file.source = String(file.source) + missingTexts();
    },
  },
};
