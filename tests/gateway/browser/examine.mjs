// Checks that the rules of WCAG hold and nothing sticks out, in both color schemes and sizes.
import assert from "node:assert/strict";
import axe from "axe-core";
import { DESKTOP } from "./browser.mjs";

const VIEWS = [
  ["dark", { width: 390, height: 844 }],
  ["light", DESKTOP],
];
const screenshots = process.env.GANTRY_TEST_SCREENSHOTS;
const examined = new Set();

/** Examines the open dialog, or else the page, once for each name. */
export async function examine(page, name) {
  if (examined.has(name)) return;
  examined.add(name);
  await page.getByText("Loading…").first().waitFor({ state: "detached" });
  if (await page.evaluate(() => !window.axe)) await page.evaluate(axe.source);

  for (const [colorScheme, viewport] of VIEWS) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(viewport);
    const faults = await page.evaluate(findFaults);
    if (screenshots)
      await page.screenshot({ path: `${screenshots}/${name}-${viewport.width}.png` });
    assert.deepEqual(faults, [], `${name} at ${viewport.width} pixels: ${faults}`);
  }
}

async function findFaults() {
  const dialog = document.querySelector("[role=dialog]");
  // Further rows only repeat the first ones, and would take most of the time.
  const exclude = [":is(tbody, .timeline) > :nth-child(n + 9)"];
  const { violations } = await axe.run(dialog ?? { exclude }, {
    resultTypes: ["violations"],
    preload: false,
  });
  const faults = violations.map(({ id, nodes }) => `${id} in ${nodes[0].html}`);

  const { scrollWidth, clientWidth } = dialog ?? document.documentElement;
  if (scrollWidth > clientWidth) faults.push(`the content is ${scrollWidth} pixels wide`);
  return faults;
}
