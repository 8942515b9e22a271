/** The runtime of the generated code, which decodes its descriptors on import and so needs UTF-8 before any other module. */

import { fileDesc as decodeFile, type GenFile } from "@bufbuild/protobuf/codegenv2";
import { ensureTextEncoding } from "./utf8.js";

export { enumDesc, messageDesc, type GenEnum, type GenFile, type GenMessage } from "@bufbuild/protobuf/codegenv2";

export function fileDesc(base64: string): GenFile {
  // A bundler would drop a bare import, because the package declares that it has no side effects.
  ensureTextEncoding();
  return decodeFile(base64);
}
