// Debian's Chromium. A page fails its test if it has a script error or asks another site.
import assert from "node:assert/strict";
import { after } from "node:test";
import { chromium } from "playwright-core";

export const { URL: url, PASSWORD: password, ISSUER: issuer } = process.env;

const browser = await chromium.launch({ executablePath: "/usr/bin/chromium" });
after(() => browser.close());

export async function open(test, options = {}) {
  const viewport = { width: 1280, height: 800 };
  const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport, ...options });
  const [page, faults] = [await context.newPage(), []];
  page.on("pageerror", (error) => faults.push(error.message));
  page.on("console", (line) => /Content Security Policy/.test(line.text()) && faults.push(line.text()));
  const isOwn = (address) => [url, issuer, "data:"].some((prefix) => address.startsWith(prefix));
  page.on("request", (request) => isOwn(request.url()) || faults.push(request.url()));
  test.after(async () => {
    await context.close();
    assert.deepEqual(faults, []);
  });
  await page.goto(url);
  return page;
}
