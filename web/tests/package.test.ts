/** Packs the SDK, installs it in an empty project, and runs the code of the documentation there as it is written. */

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, test, type TestContext } from "node:test";
import { gzipSync } from "node:zlib";
import { build, createServer, type Rolldown } from "vite";
import { Browsers, button, check, composer, message, say, withoutChromium } from "./support/browser.js";
import { useChat } from "./support/components.js";
import { Project } from "./support/project.js";
import { ownPort } from "./support/machine.js";
import { Server, WEB } from "./support/server.js";
import { eventually, until } from "./support/waiting.js";

const MAX_GZIPPED_BYTES = 60_000;
const MAX_EXAMPLE_LINES = 15;

const server = await Server.start();
const browsers = new Browsers();
afterEach(() => browsers.closeTabs());
after(() => Promise.all([browsers.close(), server.stop()]));
const app = await Project.create();
const project = app.path;
const [backendPort, pagePort] = [await ownPort(), await ownPort()];
const TSC = `'${WEB}/node_modules/.bin/tsc' --strict --noEmit`;

/** The code blocks of a page in this language. Only their ports are changed, to those of this test. */
function blocks(page: string, language: string): string[] {
  const text = readFileSync(join(WEB, "../docs", page), "utf8")
    .replaceAll("127.0.0.1:7443", server.address)
    .replaceAll("127.0.0.1:7446", server.apiAddress)
    .replaceAll(/\b3000\b/g, String(backendPort))
    .replaceAll("5173", String(pagePort));
  return [...text.matchAll(new RegExp(`^\`\`\`${language}\\n(.*?)^\`\`\``, "gms"))].map((match) => match[1] ?? "");
}

const shell = app.shell.bind(app);

/** Serves a folder of the project with Vite, and resolves with its address. */
async function serve(t: TestContext, folder: string): Promise<string> {
  const options = { server: { port: pagePort, strictPort: true }, configFile: false, logLevel: "error" } as const;
  const vite = await (await createServer({ root: join(project, folder), ...options })).listen();
  t.after(() => vite.close());
  return `http://localhost:${pagePort}/`;
}

const [install, startBackend, runFrontend] = blocks("add-chat.md", "sh");
await shell(install);
for (const name of ["react", "react-dom", "@types"])
  symlinkSync(join(WEB, "node_modules", name), join(project, "node_modules", name));

test("the example on the SDK's page is short, and sends and receives a message", async () => {
  const [example = ""] = blocks("apps/sdk.md", "js");
  assert.ok(example.trimEnd().split("\n").length <= MAX_EXAMPLE_LINES);
  writeFileSync(join(project, "hello.mjs"), example);
  assert.equal(await shell("node hello.mjs"), "alice: Hello, Bob!\n");
});

test("the example in the README sends and receives a group message", async () => {
  writeFileSync(join(project, "chat.mjs"), blocks("../README.md", "js")[0] ?? "");
  assert.equal(await shell("node chat.mjs"), "Has it shipped?\n");
});

test("the example of encryption on the SDK's page works, also with the keys of its first run", async () => {
  writeFileSync(join(project, "secret.mjs"), blocks("apps/sdk/encryption.md", "js")[0] ?? "");
  const printed = await shell("node secret.mjs");
  assert.match(printed, /^Only Dave can read this\.\n\d{5}( \d{5}){11}\n$/);
  assert.equal(await shell("node secret.mjs"), printed);
});

test("the example on the media page uploads and downloads a file", async () => {
  writeFileSync(join(project, "media.mjs"), blocks("apps/media.md", "js")[0] ?? "");
  assert.equal(await shell("node media.mjs"), "Lunch is at noon.\n");
});

test("the guide issues a token, creates a group and receives webhooks", async (t) => {
  const [backendCode = "", frontendCode = ""] = blocks("add-chat.md", "js");
  writeFileSync(join(project, "backend.mjs"), backendCode);
  writeFileSync(join(project, "frontend.mjs"), frontendCode);
  const backend = spawn("sh", ["-c", `exec ${startBackend}`], { cwd: project, stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => backend.kill());
  let printed = "";
  backend.stdout.on("data", (text: Buffer) => (printed += text.toString()));
  await until("the backend is ready", () => (assert.equal(backend.exitCode, null), printed.includes("ready")));
  assert.equal(await shell(runFrontend), blocks("add-chat.md", "text")[0]);
  assert.ok(printed.includes('webhook: alice wrote "Where is my order?"'), printed);
  await until("the reply's webhook arrives", () => printed.includes('webhook: bob wrote "It ships today."'));

  await t.test("its frontend runs in a browser, on another origin", { skip: withoutChromium }, async (t) => {
    app.write({ "index.html": blocks("add-chat.md", "html")[0] ?? "" });
    const page = await (await browsers.device()).newPage();
    await page.goto(await serve(t, "."));
    await message(page, "It ships today.").getByText("Bob").waitFor();
    await composer(page).fill("<b>Thanks</b>");
    await composer(page).press("Enter");
    await message(page, "<b>Thanks</b>").waitFor();
  });
});

test(
  "the React example chats, and a tab of another user cannot join its storage",
  { skip: withoutChromium },
  async (t) => {
    const read = (name: string): string => readFileSync(join(WEB, "example", name), "utf8");
    const source = read("app.tsx")
      .replace("127.0.0.1:7443", server.address)
      .replace("browserStorage(user)", 'browserStorage("all")');
    app.write({ "example/index.html": read("index.html"), "example/app.tsx": source });
    const url = await serve(t, "example");
    const [device, fay] = [await browsers.device(), await server.user("fay")];
    const [page, intruder] = [await device.newPage(), await device.newPage()];
    await page.goto(`${url}?as=eli&to=fay`);
    await page.getByText("eli is online").waitFor();
    await composer(page).pressSequentially("hello");
    await composer(page).press("Enter");
    await page.getByText("eli: hello").waitFor();
    await fay.send("eli", "for eli only");
    await page.getByText("fay: for eli only").waitFor();
    await button(page, "fay (0)").waitFor();
    await composer(page).fill("a draft");
    const eli = (await fay.profiles(["eli"]))[0]?.id ?? assert.fail();
    await eventually(() => fay.typists(eli), [eli]);

    await intruder.goto(`${url}?as=gus&to=fay`);
    await intruder.getByText("gus is closed").waitFor();
    assert.doesNotMatch(await intruder.content(), /for eli only|a draft/);
    await page.reload();
    await eventually(() => composer(page).inputValue(), "a draft");
    await page.getByText("eli is online").waitFor();
  },
);

const HOST_PAGE = `<!doctype html><html lang="en"><title>Shop</title>
<style>:root { --chatd-accent: rgb(0, 110, 90) } .row { margin: 33px } .badge { padding: 7px } button { text-transform: uppercase }</style>
<main><h1 class="message">Shop</h1><div id="app"></div></main>`;

test("the short example of the components is a whole chat in a Vite app", { skip: withoutChromium }, async (t) => {
  const [example = ""] = blocks("apps/components.md", "jsx");
  assert.ok(example.trimEnd().split("\n").length <= MAX_EXAMPLE_LINES);
  app.write({
    "short/index.html": `${HOST_PAGE}<script type="module" src="./main.jsx"></script>`,
    "short/App.jsx": example,
    "short/main.jsx": `import { StrictMode } from "react"; import { createRoot } from "react-dom/client"; import App from "./App.jsx";
      createRoot(document.getElementById("app")).render(<StrictMode><App /></StrictMode>);`,
  });
  const page = await (await browsers.device()).newPage();
  await page.goto(await serve(t, "short"));
  await useChat(server, page, "vite");
});

test("one script gives a page of another origin the same chat", { skip: withoutChromium }, async (t) => {
  app.write({ "plain/index.html": HOST_PAGE + blocks("apps/components.md", "html")[0] });
  const page = await (await browsers.device()).newPage();
  await page.goto(await serve(t, "plain"));
  await useChat(server, page, "element");
});

test(
  "the parts share a page with another user's chat, and with the app's styles",
  { skip: withoutChromium },
  async (t) => {
    const uma = await server.user("uma");
    const { id } = await uma.createGroup("Canteen", ["vic"]);
    const root = await (await server.user("vic")).send(id, "Lunch?");
    await uma.send(id, "At noon", { thread: root.id });
    await uma.pin(root);
    app.write({
      "host/index.html": `${HOST_PAGE}<script type="module" src="./main.jsx"></script>`,
      "host/main.jsx": readFileSync(join(WEB, "tests/support/host-app.jsx"), "utf8"),
    });
    const page = await (await browsers.device()).newPage();
    await page.goto(`${await serve(t, "host")}?url=${server.url}&group=${id}&root=${root.id}`);
    const [whole, talk] = [page.locator(".whole"), page.locator(".chatd.talk")];
    await talk.getByText("عضوان").waitFor();
    await page.locator(".list").getByText("Chủ đề chưa đọc (1)").waitFor();
    assert.deepEqual(await page.evaluate("[scrollY, document.activeElement.tagName]"), [0, "BODY"]);
    await whole.getByRole("button", { name: /Canteen/ }).click();
    await whole
      .locator("input[type=file]")
      .setInputFiles({ name: "menu.txt", mimeType: "text/plain", buffer: Buffer.from("soup") });
    await say(whole, "The menu");
    await talk.getByText("Order 1042").waitFor();

    const style = (selector: string, name: string): Promise<string> =>
      page
        .locator(selector)
        .first()
        .evaluate((it, name) => getComputedStyle(it).getPropertyValue(name), name);
    assert.equal(await style("h1", "display"), "block");
    assert.equal(await style(".whole .row", "margin"), "0px");
    assert.equal(await style(".whole .row", "text-transform"), "none");
    assert.equal(await style(".whole .mine .bubble", "background-color"), "rgb(0, 110, 90)");
    for (const own of ["b.badge", "i.badge"]) assert.equal(await style(own, "padding"), "7px");
    assert.equal(await style(".chatd-own .text", "white-space"), "pre-wrap");
    assert.ok(((await talk.locator("article u").boundingBox())?.x ?? 0) > 550);
    await check(page);
    // The conversation and the thread are below the window, so they stay unread.
    await eventually(() => page.locator("output").textContent(), "Lunch?,1,1,1,1,2,1");

    await page.locator(".finder").getByLabel("Search messages").fill("menu");
    await page.locator(".finder .row").click();
    await say(page.locator(".writer"), "Thanks");
    await whole.locator("article", { hasText: "Thanks" }).waitFor();
    await talk.locator(".log").scrollIntoViewIfNeeded();
    await eventually(() => page.locator("output").textContent(), "Lunch?,1,1,1,1,0,1");
    await page.locator(".side textarea").scrollIntoViewIfNeeded();
    await eventually(() => page.locator("output").textContent(), "Lunch?,1,1,1,1,0,0");
    if (process.env.CHAT_SCREENSHOTS)
      await page.screenshot({ path: `${process.env.CHAT_SCREENSHOTS}/parts.png`, fullPage: true });
  },
);

test("every example in the documentation compiles against the installed package", async () => {
  const pages = readdirSync(join(WEB, "../docs"), { recursive: true, encoding: "utf8" }).filter((it) =>
    it.endsWith(".md"),
  );
  const files = pages.flatMap((page) =>
    ["js", "jsx"].flatMap((language) =>
      blocks(page, language).map(
        (code, at) => [`docs/${page}-${at}.${language === "js" ? "mjs" : "jsx"}`, code] as const,
      ),
    ),
  );
  assert.ok(files.length >= 8);
  app.write({ ...Object.fromEntries(files), "docs/package.json": '{ "type": "module" }' });
  const flags = "--checkJs --noImplicitAny false --skipLibCheck --module nodenext --jsx react-jsx --types node";
  assert.equal(await shell(`${TSC} ${flags} ${files.map(([name]) => name).join(" ")}`), "");
});

test("the installed package has types that catch a wrong event name, and runs as CommonJS", async () => {
  const source = `import { ChatClient, fileStorage } from "chatd-client";
    import { download } from "chatd-client/media";
    const chat = new ChatClient({ url: "${server.url}", token: "dev:typed", storage: fileStorage("typed") });
    chat.on("message", ({ id }) => id satisfies bigint);
    const options: PushSubscriptionOptionsInit = { applicationServerKey: chat.me?.pushPublicKey };
    console.log(typeof download, chat.status);
    void chat.close();
    // @ts-expect-error
    chat.on("mesage", () => {});`;
  app.write({ "typed.mts": source, "typed.cts": source, "old.ts": source });
  assert.equal(await shell(`${TSC} --module node16 typed.mts typed.cts`), "");
  // TypeScript 7 lacks this resolution, which projects on version 6 may still use.
  const older = "--noEmit false --module commonjs --moduleResolution node10 --ignoreDeprecations 6.0";
  assert.equal(
    await shell(
      `${TSC.replace("bin/tsc", "bin/tsc6")} ${older} old.ts && node --no-experimental-require-module old.js`,
    ),
    "function connecting\n",
  );
});

test("the core entry point, bundled for a browser, is at most 60 KB gzipped", async (t) => {
  const input = join(project, "bundle.mjs");
  writeFileSync(input, 'import * as sdk from "chatd-client"; globalThis.sdk = sdk;');
  const options = { write: false, rolldownOptions: { input } };
  const { output } = (await build({
    root: project,
    configFile: false,
    logLevel: "error",
    build: options,
  })) as Rolldown.RolldownOutput;
  const { code, moduleIds } = output[0];
  const bytes = gzipSync(code).length;
  t.diagnostic(`the SDK has ${bytes} bytes gzipped`);
  assert.ok(code.includes("chat.v1.proto") && bytes <= MAX_GZIPPED_BYTES, `${bytes} bytes`);
  assert.deepEqual(
    moduleIds.filter((id) => /\/ws\/|browser-external/.test(id)),
    [],
  );
});
