// Uses everything in the web interface. test_browser.py has made the cluster.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import axe from "axe-core";
import { open, password, url } from "./browser.mjs";

const gantry = (line) => execFileSync(process.env.PROGRAM, line.split(" ")).toString().trim();
const field = (name, instance) => gantry(`instance list --no-headers -o ${name} ${instance}`);
const click = (page, name, role = "button") => page.getByRole(role, { name, exact: true }).click();
const see = (page, text) => page.getByText(text).first().waitFor({ timeout: 90_000 });

/** Logs in with the keyboard alone. */
async function enter(t, path, { user = "admin", ...options } = {}) {
  const page = await open(t, options);
  await page.locator("[name=user]:focus").waitFor();
  await page.keyboard.type(user);
  await page.keyboard.press("Tab");
  await page.keyboard.type(`${password}\n`);
  await see(page, `Log out ${user}`);
  await page.goto(`${url}/ui/#/${path}`);
  return page;
}

/** In both color schemes and on a phone: the rules of WCAG hold, and nothing sticks out. */
async function examine(page, name) {
  await page.getByText("Loading…").first().waitFor({ state: "detached" });
  await page.evaluate(axe.source);
  for (const [colorScheme, width] of [
    ["dark", 1280],
    ["dark", 360],
    ["light", 1280],
  ]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 800 });
    const { violations } = await page.evaluate(() => axe.run());
    const directory = process.env.GANTRY_TEST_SCREENSHOTS;
    if (directory)
      await page.screenshot({ path: `${directory}/${name}-${colorScheme}-${width}.png` });
    assert.deepEqual(
      violations.map((violation) => `${name}: ${violation.id} in ${violation.nodes[0].html}`),
      [],
    );
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width, name);
  }
}

/** Confirms the plan in the dialog, and waits for the end of the job. */
async function confirm(page, verb) {
  const dialog = page.getByRole("dialog");
  await see(dialog, "Nothing has been changed yet");
  await click(dialog, verb);
  await dialog.getByRole("status").getByText("success").waitFor();
  await click(dialog, "Close");
}

test("a wrong password is explained, and logging out ends the session", async (t) => {
  let page = await open(t);
  await page.getByLabel("User").fill("admin");
  await page.getByLabel("Password").fill("wrong");
  await click(page, "Log in");
  await see(page, "wrong user name or password");
  await examine(page, "login");
  page = await enter(t, "");
  await click(page, "Log out admin");
  await see(page, "Log in to Gantry");
});

test("the overview shows a problem as it arises, with its fix", async (t) => {
  const page = await enter(t, "", { permissions: ["clipboard-read", "clipboard-write"] });
  await page.getByRole("meter", { name: "Memory" }).nth(2).waitFor();
  process.kill(+process.env.THIRD_DAEMON, "SIGSTOP");
  try {
    await page.getByRole("row", { name: /node3.*does not answer/ }).waitFor({ timeout: 60_000 });
    await see(page, "ENODERPC");
    await see(page, "node is down");
    await page.getByRole("button", { name: "Copy" }).first().click();
    const command = await page.locator("code").first().innerText();
    assert.equal(await page.evaluate(() => navigator.clipboard.readText()), command);
    await examine(page, "overview");
  } finally {
    process.kill(+process.env.THIRD_DAEMON, "SIGCONT");
  }
  await page.getByRole("row", { name: /node3.*online/ }).waitFor({ timeout: 60_000 });
  await page.getByLabel("Color scheme").selectOption("dark");
  await page.reload();
  await see(page, "Health");
  assert.equal(await page.evaluate(() => document.documentElement.style.colorScheme), "dark");
});

test("instances are paged, searched and filtered, and stay current", async (t) => {
  const page = await enter(t, "instances");
  await see(page, "61 instances");
  await examine(page, "instances");
  await click(page, "Next");
  await see(page, "web60");
  await click(page, "Previous");
  await see(page, "web49");
  await page.getByRole("searchbox").fill("web5");
  await see(page, "11 instances");
  await page.getByLabel("State").selectOption("stopped");
  await see(page, /^0 instances/);
  gantry("instance stop web55");
  await see(page, "web55");
  await page.reload();
  await see(page, /^1 instance$/);
});

test("an instance is created, stopped, started, rebooted and migrated", async (t) => {
  const page = await enter(t, "instances");
  await click(page, "Create");
  await page.getByLabel("Name").fill("web1");
  await page.getByLabel("Memory in MiB").fill("64");
  await page.getByLabel("Disk template").selectOption("sharedfile");
  await page.getByLabel("Disk in GiB").fill("0.01");
  await page.getByLabel("Network").selectOption("none");
  await examine(page, "create");
  await click(page, "Show the plan");
  await page
    .getByRole("alert")
    .getByText(/already/)
    .waitFor();
  await page.getByLabel("Name").fill("new");
  await click(page, "Show the plan");
  await click(page, "Back");
  await click(page, "Show the plan");
  await see(page, "This is the plan");
  await examine(page, "plan");
  await confirm(page, "Create");
  await click(page, "new", "link");
  for (const [verb, status] of [
    ["Stop", "ADMIN_down"],
    ["Start", "running"],
    ["Reboot", "running"],
  ]) {
    await click(page, verb);
    await confirm(page, verb);
    assert.equal(field("status", "new"), status);
  }
  const before = field("pnode", "new");
  await click(page, "Migrate");
  await click(page, "Show the plan");
  await confirm(page, "Migrate");
  assert.notEqual(field("pnode", "new"), before);
  await see(page, field("pnode", "new"));
  gantry("instance stop new");
  await click(page, "Fail over");
  await page.getByLabel("Target node").selectOption(before);
  await click(page, "Show the plan");
  await confirm(page, "Fail over");
  assert.equal(field("pnode", "new"), before);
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
  assert.equal(field("status", "web2"), "running");
});

test("a job is seen while it runs, and can be canceled while it waits", async (t) => {
  const page = await enter(t, "jobs");
  await click(page, "unfinished");
  gantry('filter add --priority 1 --action PAUSE --predicates [["jobid",[">","id","watermark"]]]');
  const resume = () =>
    gantry("filter list --no-headers -o uuid").replace(/.+/, (id) => gantry(`filter delete ${id}`));
  t.after(resume);
  const [first, second] = [1, 2].map(() => gantry("debug delay --submit --print-jobid 3"));
  await click(page, `Job ${first}`, "link");
  await click(page, "Cancel the job");
  await page.getByRole("status").getByText("canceled", { exact: true }).waitFor();
  await page.goBack();
  await click(page, `Job ${second}`, "link");
  await see(page, "queued");
  resume();
  await page.getByRole("listitem").getByText("running").waitFor();
  await examine(page, "job");
  await see(page, "success");
  await click(page, "jobs", "link");
  await examine(page, "jobs");
});

test("the serial console carries both directions", async (t) => {
  const page = await enter(t, "instances/guest");
  await click(page, "Serial console", "link");
  await see(page, "TICK");
  await page.keyboard.type("ii");
  await see(page, "IGNORE 0");
  await examine(page, "serial");
  await page.keyboard.press("Control+]");
  await page.locator("a:focus", { hasText: "Back to the instance" }).waitFor();
});

test("the display shows the guest's screen", async (t) => {
  const page = await enter(t, "instances/guest");
  await click(page, "Display", "link");
  await page.waitForFunction(() => {
    const canvas = document.querySelector("canvas");
    const pixels = canvas?.width > 600 && canvas.getContext("2d").getImageData(0, 0, 600, 99).data;
    return pixels && pixels.some((value, index) => index % 4 === 0 && value > 99);
  });
  await examine(page, "display");
  await click(page, "Send Ctrl+Alt+Del");
  gantry("instance reboot --shutdown-timeout 0 guest");
  await click(page, "Connect again");
  await page.locator("canvas:focus").waitFor();
});

test("guests and nodes have graphs of an hour and a day", async (t) => {
  for (const path of ["instances/guest", "nodes/node2.demo"]) {
    const page = await enter(t, path);
    await see(page, "peak");
    await page.locator("figure canvas").nth(3).waitFor();
    await examine(page, path.split("/")[0].slice(0, -1));
    const answer = page.waitForResponse(/period=day/);
    await click(page, "Last day");
    assert.ok((await (await answer).json()).points.length);
  }
});

test("the proposed moves are carried out", async (t) => {
  const page = await enter(t, "balance");
  await see(page, "Score after it");
  await examine(page, "balance");
  const score = async () => +(await page.getByRole("definition").first().innerText());
  const before = await score();
  await page.getByRole("button", { name: /Carry out/ }).click();
  await confirm(
    page,
    await page
      .getByRole("button", { name: /Carry out/ })
      .first()
      .innerText(),
  );
  await click(page, "Compute again");
  assert.ok((await score()) < before);
});

test("a tenant sees its own instance, and only what it may do", async (t) => {
  const page = await enter(t, "", { user: "tenant" });
  await see(page, /^1 instance$/);
  await click(page, "web7", "link");
  await click(page, "Stop");
  await confirm(page, "Stop");
  assert.equal(await page.getByText(/Migrate|balance/).count(), 0);
  await page.goto(`${url}/ui/#/instances/web8`);
  await page.getByRole("alert").waitFor();
});
