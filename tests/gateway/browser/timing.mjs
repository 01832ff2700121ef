// For benches/gateway: the time from opening the list of instances, and from typing, to the rows.
import { chromium } from "playwright-core";

const { URL: url, PASSWORD: password } = process.env;
const browser = await chromium.launch({ executablePath: "/usr/bin/chromium" });
const context = await browser.newContext({ ignoreHTTPSErrors: true });
await context.request.post(`${url}/3/session`, { data: { user: "admin", password } });
await context.addInitScript(() => {
  window.painted = (text) =>
    new Promise((resolve) => {
      const look = () =>
        document.querySelector("tbody a")?.textContent === text
          ? setTimeout(() => resolve(performance.now()))
          : requestAnimationFrame(look);
      look();
    });
  window.loaded = painted("instance0");
});
const [page, times] = [await context.newPage(), { opening: [], searching: [] }];
for (let pass = 0; pass < 9; pass++) {
  await page.goto("about:blank");
  await page.goto(`${url}/ui/#/instances`);
  times.opening.push(await page.evaluate(() => loaded));
  const search = async (value) => {
    const [input, begun] = [document.querySelector("[type=search]"), performance.now()];
    // React ignores an event after a plain assignment to `value`.
    input.setRangeText(value);
    input.dispatchEvent(new Event("input", { bubbles: true }));
    return (await painted(value)) - begun;
  };
  times.searching.push(await page.evaluate(search, `instance1999${pass}`));
}
for (const [name, all] of Object.entries(times)) {
  const [first, sorted] = [all[0], all.toSorted((a, b) => a - b)];
  console.log(`${name}: median ${sorted[4].toFixed()} ms, the first time ${first.toFixed()} ms`);
}
await browser.close();
