/** The package in Next.js, Jest and Metro, and from a git URL. These install large tools, so `npm test` leaves them out. */

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { after, afterEach, test } from "node:test";
import { runInNewContext } from "node:vm";
import { WebSocket } from "ws";
import { Browsers, withoutChromium } from "../support/browser.js";
import { useChat } from "../support/components.js";
import { environment, Project } from "../support/project.js";
import { ownPort } from "../support/machine.js";
import { Server, WEB } from "../support/server.js";
import { collect, eventually, texts, until } from "../support/waiting.js";

const TOOLS = [
  ...["next@16", "react@19", "react-dom@19", "jest@30", "jest-environment-jsdom@30"],
  // Metro needs Babel 7.
  ...["metro@0.88", "@react-native/babel-preset@0.89", "@babel/core@7", "@babel/runtime@7"],
];
const TEXT = "Grüße, 世界 👋";

const server = await Server.start();
const browsers = new Browsers();
afterEach(() => browsers.closeTabs());
after(() => Promise.all([browsers.close(), server.stop()]));
const project = await Project.create();
await project.shell(`echo {} > package.json && npm install --ignore-scripts ./chatd-client-*.tgz ${TOOLS.join(" ")}`);

test(
  "Next.js renders hooks and components on the server, and then chats in the browser",
  { skip: withoutChromium },
  async (t) => {
    const example = (name: string): string => {
      const guide = readFileSync(join(WEB, "../docs/apps", name), "utf8").replaceAll("127.0.0.1:7443", server.address);
      return /^```jsx\n(.*?)^```/ms.exec(guide)?.[1] ?? assert.fail();
    };
    project.write({
      "app/layout.jsx": 'export default ({ children }) => <html lang="en"><body>{children}</body></html>;',
      "app/page.jsx": example("react.md"),
      "app/chat/page.jsx": example("components.md"),
      "app/notify/route.js": `import { ChatClient } from "chatd-client";
      export async function POST() {
        const chat = new ChatClient({ url: "${server.url}", token: "dev:bob" });
        await chat.send("alice", "from the server").finally(() => chat.close());
        return new Response();
      }`,
    });
    await project.shell("npx next build");
    const port = String(await ownPort());
    const flags = ["node_modules/next/dist/bin/next", "start", "--hostname", "127.0.0.1", "--port", port];
    const next = spawn(process.execPath, flags, { cwd: project.path, env: environment(), stdio: "ignore" });
    t.after(() => next.kill());
    const url = `http://127.0.0.1:${port}`;
    assert.match(await (await until("Next.js answers", () => fetch(url).catch(() => undefined))).text(), /<input/);
    assert.equal((await fetch(`${url}/notify`, { method: "POST" })).status, 200);
    const page = await (await browsers.device()).newPage();
    await page.goto(url);
    await page.getByText("bob: from the server").waitFor();
    await page.getByRole("textbox").fill(TEXT);
    await page.keyboard.press("Enter");
    await page.getByText(`alice: ${TEXT}`).waitFor();
    await page.goto(`${url}/chat`);
    await useChat(server, page, "next");
  },
);

for (const environment of ["node", "jsdom"]) {
  test(`Jest loads the package without a transform in its ${environment} environment, and exits by itself`, async () => {
    const received = collect(await server.user(environment), "message");
    project.write({
      "chat.test.js": `const { ChatClient } = require("chatd-client");
        for (const entry of ["media", "react", "text", "directory", "ui"]) require("chatd-client/" + entry);
        test("sends", async () => {
          const chat = new ChatClient({ url: "${server.url}", token: "dev:jest" });
          const { conversation } = await chat.send("${environment}", "${TEXT}");
          expect(typeof conversation).toBe("bigint");
          await chat.close();
        }, 60000);`,
    });
    const printed = await project.shell(`npx jest --env=${environment} --detectOpenHandles chat.test.js 2>&1`);
    assert.doesNotMatch(printed, /open handle/);
    await eventually(() => texts(received), [TEXT]);
  });
}

test("a bundle of Metro chats and resumes with only the globals of Hermes and React Native", async () => {
  project.write({
    "native/babel.config.js": 'module.exports = { presets: ["module:@react-native/babel-preset"] };',
    "native/metro.config.js": `module.exports = {
      watchFolders: [__dirname, __dirname + "/../node_modules"],
      resolver: { useWatchman: false, unstable_conditionNames: ["react-native"] },
      cacheStores: [],
    };`,
    "native/package.json": "{}",
    "native/index.js": `import { asyncStorage, ChatClient } from "chatd-client";
      import { ChatProvider } from "chatd-client/react";
      import { parseText } from "chatd-client/text";
      globalThis.run = async (store, text) => {
        const chat = new ChatClient({ url: "${server.url}", token: "dev:zoë", storage: asyncStorage(store, "zoë"), cache: true });
        const received = new Promise((resolve) => chat.on("message", (it) => it.mine || resolve(it.text)));
        await chat.send("metro", text);
        await chat.setAccountData(0n, "note", text);
        const result = [await received, chat.accountData(0n, "note"), parseText("**a** https://example.com").length, typeof ChatProvider];
        await chat.close();
        return result.join();
      };`,
  });
  await project.shell("cd native && npx metro build index.js --out bundle.js --platform ios --max-workers 1");
  const values = new Map<string, string>();
  const store = {
    getAllKeys: () => Promise.resolve([...values.keys()]),
    getItem: (key: string) => Promise.resolve(values.get(key) ?? null),
    setItem: (key: string, value: string) => Promise.resolve(void values.set(key, value)),
    removeItem: (key: string) => Promise.resolve(void values.delete(key)),
  };
  // A new context has only the language itself: no TextDecoder, crypto, URL, navigator or BroadcastChannel.
  const globals = { WebSocket, AbortController, setTimeout, clearTimeout, queueMicrotask, performance, console };
  const bundle = readFileSync(join(project.path, "native/bundle.js"), "utf8");
  const run = runInNewContext(`${bundle};\nrun`, globals) as (store: object, text: string) => Promise<string>;

  const peer = await server.user("metro");
  const stop = peer.on("message", (it) => it.mine || void peer.send(it.sender, `${it.text}?`));
  assert.equal(await run(store, TEXT), `${TEXT}?,${TEXT},3,function`);
  stop();
  await peer.send("zoë", "while away");
  assert.equal(await run(store, "again"), "while away,again,3,function");
});

test("the package installs from a git URL of the repository's last commit", async () => {
  const app = new Project();
  await app.shell(`npm init --yes && npm install 'git+file://${resolve(WEB, "..")}'`);
  assert.equal(await app.shell(`node -p 'typeof require("chatd-client").ChatClient'`), "function\n");
});
