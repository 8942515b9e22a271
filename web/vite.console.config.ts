/** Builds the console into `chatd/console`, where chatd embeds it. */

import { defineConfig } from "vite";
import page from "./vite.config.js";

export default defineConfig({
  ...page,
  root: "console",
  publicDir: "../page/public",
  build: {
    ...page.build,
    outDir: "../../chatd/console",
    rolldownOptions: {
      checks: page.build?.rolldownOptions?.checks,
      output: {
        entryFileNames: "app.js",
        assetFileNames: "app[extname]",
        postBanner:
          "/*! Generated from web/console. Includes Preact (MIT, (c) Jason Miller) and Protobuf-ES (Apache-2.0, (c) Buf Technologies; BSD-3-Clause, (c) Google). */",
      },
    },
  },
});
