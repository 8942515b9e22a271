/** Compiles the SDK into `dist`, as ES modules and as CommonJS, and adds the style sheet and the custom element. */

import { execFileSync } from "node:child_process";
import { cpSync, rmSync, writeFileSync } from "node:fs";
import emojiGroups from "../sdk/ui/emoji.js";

const COMMONJS = ["--module", "commonjs", "--moduleResolution", "bundler", "--verbatimModuleSyntax", "false"];

rmSync("dist", { recursive: true, force: true });
for (const flags of [[], [...COMMONJS, "--outDir", "dist/cjs"]]) {
  execFileSync("tsc", ["-p", "tsconfig.package.json", "--noCheck", ...flags], { stdio: "inherit" });
}
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
cpSync("../chatd/page/app.css", "dist/ui.css");
cpSync("../chatd/page", "dist/element", {
  recursive: true,
  filter: (path) => !/(app|push|index|icon)\.\w+$/.test(path),
});
writeFileSync("dist/empty.d.ts", "export {};\n");
// Not every bundler reads an import of JSON with its attribute.
const emoji = `JSON.parse(${JSON.stringify(JSON.stringify(emojiGroups))})`;
const credit = "/*! From unicode-emoji-json (MIT, (c) Mu-An Chiou), with data from Unicode, Inc. */";
writeFileSync("dist/ui/emoji.js", `${credit}\nexport default ${emoji};\n`);
writeFileSync("dist/cjs/ui/emoji.js", `${credit}\nmodule.exports = ${emoji};\n`);
