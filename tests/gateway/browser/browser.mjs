// Debian's Chromium. A page fails its test if it has a script error or asks another site.
import assert from "node:assert/strict";
import { after } from "node:test";
import { chromium } from "playwright-core";

export const { URL: url, PASSWORD: password, ISSUER: issuer } = process.env;
export const DESKTOP = { width: 1440, height: 900 };

// Set it to cli/web/dist to try a change without building the program again.
const webDirectory = process.env.GANTRY_TEST_WEB;

const browser = await chromium.launch({
  // The full browser spends seconds on its own toolbar for each test, even if it is headless.
  executablePath: "/usr/bin/chromium-headless-shell",
  // A page that the test serves has no address, so Chromium would keep it away from localhost.
  args: webDirectory ? ["--disable-features=LocalNetworkAccessChecks"] : [],
});
after(() => browser.close());

export async function open(test, { path = "", ...options } = {}) {
  const context = await browser.newContext({
    ignoreHTTPSErrors: true,
    viewport: DESKTOP,
    ...options,
  });
  const [page, faults] = [await context.newPage(), []];
  page.on("pageerror", (error) => faults.push(error.message));
  page.on(
    "console",
    (line) => /Content Security Policy/.test(line.text()) && faults.push(line.text()),
  );
  const isOwn = (address) => [url, issuer, "data:"].some((prefix) => address.startsWith(prefix));
  page.on("request", (request) => isOwn(request.url()) || faults.push(request.url()));
  test.after(async () => {
    if (test.passed === false)
      test.diagnostic(await page.locator("main, [role=dialog]").last().innerText());
    await context.close();
    assert.deepEqual(faults, []);
  });

  if (webDirectory) await serveFromDirectory(context);
  await page.goto(path || webDirectory ? `${url}/ui/#/${path}` : url);
  return page;
}

async function serveFromDirectory(context) {
  const policy = (await context.request.get(`${url}/ui/`)).headers()["content-security-policy"];
  await context.route(`${url}/ui/**`, (route) => {
    const name = new URL(route.request().url()).pathname.slice("/ui/".length) || "index.html";
    return route.fulfill({
      path: `${webDirectory}/${name}`,
      headers: { "content-security-policy": policy },
    });
  });
}
