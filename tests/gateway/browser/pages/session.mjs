import assert from "node:assert/strict";
import { test } from "node:test";
import { open } from "../browser.mjs";
import { instance } from "../cluster.mjs";
import { examine } from "../examine.mjs";
import { change, click, dialog, enter, fill, openMenu, see, visit } from "../user.mjs";

test("a wrong password is explained", async (t) => {
  const page = await open(t);
  await fill(page, { User: "admin", Password: "wrong" });
  await click(page, "Log in");
  await see(page, "wrong user name or password");
  await examine(page, "login");
});

test("the color scheme is kept, and a phone's menu logs out", async (t) => {
  const page = await enter(t, "");
  await fill(page, { "Color scheme": "dark" });
  await page.reload();
  await see(page, "Health");
  assert.equal(await page.evaluate(() => document.documentElement.style.colorScheme), "dark");

  await page.setViewportSize({ width: 360, height: 800 });
  await click(page, "Menu");
  await click(page, "Log out admin");
  await see(page, "Log in to Gantry");
});

test("the keyboard reaches an action, and Escape cancels it", async (t) => {
  const page = await enter(t, "instances/web2");
  await see(page, "running");
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await see(page, "Nothing has been changed yet");
  await page.keyboard.press("Enter");
  await page.keyboard.press("Escape");
  await page.locator("button:focus", { hasText: "Stop" }).waitFor();
  assert.equal((await instance("web2")).status, "running");
});

test("the keyboard finds an instance, a node and a page", async (t) => {
  const page = await enter(t, "jobs");
  for (const [text, heading] of [
    ["owner:ann", "web7"],
    ["node3", "node3.demo"],
    ["notif", "Notifications"],
  ]) {
    await page.keyboard.press("Control+k");
    await dialog(page).getByRole("combobox").fill(text);
    await page.locator("[aria-busy=false] [aria-selected=true]", { hasText: heading }).waitFor();
    await examine(page, "search");
    await page.keyboard.press("Enter");
    await page.getByRole("heading", { name: heading, level: 1 }).waitFor();
  }
});

test("the tree leads to a guest, and the breadcrumbs lead back", async (t) => {
  const page = await enter(t, "jobs");
  await click(page, "Tree");
  await click(page, "Contents of node2.demo");
  await click(page, "guest running", "link");
  await click(page, "Hardware", "link");
  await examine(page, "tree");
  await click(page.getByRole("navigation", { name: "Breadcrumbs" }), "Instances", "link");
  await page.waitForURL(/instances$/);
});

test("a tenant sees its own instance, and only what it may do", async (t) => {
  const page = await enter(t, "", { user: "tenant" });
  await see(page, /^1 instance$/);
  await click(page, "web7", "link");
  assert.deepEqual(await openMenu(page), ["Force off"]);
  await page.keyboard.press("Escape");
  await change(page, "Stop");
  assert.equal((await instance("web7")).status, "stopped");
  assert.equal(await page.getByText(/Edit|Balance/).count(), 0);

  await visit(page, "instances/web8");
  await page.getByRole("alert").waitFor();
});
