/** Builds the web chat and the custom element into `chatd/page`, where chatd embeds them, and serves them during development. */

import nesting from "postcss-nesting";
import { defineConfig } from "vite";
import { completeLicenses, LICENSES } from "./scripts/licenses.js";
import { scopeStyles } from "./scripts/scope-styles.js";

const CHATD = process.env.CHATD_URL ?? "http://127.0.0.1:7443";

export default defineConfig({
  root: "page",
  base: "./",
  // Preact runs the React components in a tenth of the bytes.
  resolve: { alias: { "react-dom": "preact/compat", react: "preact/compat" } },
  css: { postcss: { plugins: [nesting(), scopeStyles] } },
  plugins: [completeLicenses],
  build: {
    license: { fileName: LICENSES },
    outDir: "../../chatd/page",
    emptyOutDir: true,
    // An app that bundles the element moves its chunks, so only the page preloads them.
    modulePreload: {
      polyfill: false,
      resolveDependencies: (_, files, { hostType }) => (hostType === "html" ? files : []),
    },
    rolldownOptions: {
      // "use client" is for the bundlers of apps.
      checks: { moduleLevelDirective: false },
      input: { app: "page/index.html", element: "page/element.tsx", push: "page/push.ts" },
      // chatd embeds every file of the folder, which must be flat. Fixed names keep the commits small.
      output: {
        entryFileNames: "[name].js",
        chunkFileNames: ({ moduleIds }) =>
          moduleIds.some((id) => id.endsWith("/sdk/ui.tsx")) ? "chat.js" : "[name].js",
        assetFileNames: "app[extname]",
        postBanner: (chunk) =>
          chunk.moduleIds.some((id) => id.includes("/preact/"))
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
