/** Builds the web chat into `chatd/page`, where chatd embeds it, and serves it during development. */

import { defineConfig } from "vite";

const CHATD = process.env.CHATD_URL ?? "http://127.0.0.1:7443";

export default defineConfig({
  root: "page",
  base: "./",
  build: {
    outDir: "../../chatd/page",
    emptyOutDir: true,
    modulePreload: false,
    rolldownOptions: {
      input: { app: "page/index.html", push: "page/push.ts" },
      // chatd embeds every file of the folder, which must be flat. Fixed names keep the commits small.
      output: {
        entryFileNames: "[name].js",
        chunkFileNames: "[name].js",
        assetFileNames: "app[extname]",
        postBanner: (chunk) =>
          chunk.name === "app"
            ? "/*! Generated from web/page. Includes Preact (MIT, (c) Jason Miller), Linkify (MIT, (c) Nick Frasser) and Protobuf-ES (Apache-2.0, (c) Buf Technologies; BSD-3-Clause, (c) Google). */"
            : chunk.name === "e2ee"
              ? "/*! Generated from web/page. Includes ts-mls (MIT, (c) Luka Jacobowitz), hpke-js (MIT, (c) Ajitomi Daisuke) and noble-hashes (MIT, (c) Paul Miller). */"
              : chunk.name === "emoji"
                ? "/*! Generated from web/page. Includes unicode-emoji-json (MIT, (c) Mu-An Chiou), with data from Unicode, Inc. */"
                : "/*! Generated from web/page. */",
      },
    },
  },
  server: { proxy: { "/config.json": CHATD, "/v1/media": CHATD, "/v1/ws": { target: CHATD, ws: true } } },
});
