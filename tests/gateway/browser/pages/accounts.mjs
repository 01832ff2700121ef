import assert from "node:assert/strict";
import { test } from "node:test";
import { password } from "../browser.mjs";
import { basic, find, get, instance, removeAfter, send, statusAs } from "../cluster.mjs";
import { examine } from "../examine.mjs";
import {
  apply,
  change,
  click,
  dialog,
  enter,
  fill,
  routine,
  openMenu,
  openSection,
  row,
  runJob,
  see,
} from "../user.mjs";

async function createToken(page, within, Purpose) {
  await apply(page, "Create a token", { within, form: { Purpose }, staysOpen: true });
  const secret = await dialog(page).getByRole("code").innerText();
  await examine(page, "token");
  await click(page, "Close");
  return `Bearer ${secret}`;
}

test("task 30: manage users and tokens", async (t) => {
  const page = await enter(t, "users");
  const within = row(page.getByRole("table", { name: "Users" }), "carol");
  await apply(page, "Add a user", { form: { Name: "carol", Password: password } });
  assert.equal(await statusAs(basic("carol"), "nodes"), 403);
  await apply(page, "Change", { within, form: { "Right for the whole cluster": "read" } });
  assert.equal(await statusAs(basic("carol"), "nodes"), 200);

  const token = await createToken(page, within, "Monitoring");
  assert.equal(await statusAs(token, "nodes"), 200);
  await examine(page, "users");
  await apply(page, "Revoke", { within: row(page, "Monitoring") });
  assert.equal(await statusAs(token, "nodes"), 401);

  await apply(page, "Remove", { within, confirm: "carol" });
  assert.equal(await find("users", "carol"), undefined);
});

test("users create their own tokens and change their password", async (t) => {
  await send("POST", "users", { name: "dave", password, right: "read" });
  const page = await enter(t, "account", { user: "dave" });
  assert.equal(await statusAs(await createToken(page, page, "Scripts"), "nodes"), 200);
  await examine(page, "account");

  const next = "battery-staple";
  await apply(page, "Change the password", {
    form: { "Current password": password, "New password": next, "New password again": next },
  });
  await see(page, "Log in to Gantry");
  assert.equal(await statusAs(basic("dave", next), "nodes"), 200);
});

test("a project gets a quota and a member", async (t) => {
  await send("POST", "users", { name: "erin" });
  const page = await enter(t, "projects");
  await apply(page, "Create a project", {
    form: { Name: "lab", tiny: true, office: true, CPUs: 8, "Memory in GiB": 4 },
  });
  await apply(page, "Add a member", { form: { User: "erin", Role: "operator" } });
  await apply(page, "Change", { form: { CPUs: "", Instances: 3 } });
  const { members, images, networks, quota } = await get("projects/lab");
  assert.deepEqual(
    [members, images, networks],
    [[{ user: "erin", role: "operator" }], ["tiny"], ["office"]],
  );
  assert.deepEqual([quota.instances, quota.vcpus, quota.memory_mib], [3, null, 4096]);
  await examine(page, "project");

  await openSection(page, "Projects");
  await row(page, "lab").waitFor();
  await examine(page, "projects");
});

test("a project member gets from the login to the console of a new guest", async (t) => {
  await send("POST", "users", { name: "mia", password });
  await send("POST", "projects", {
    name: "shop",
    settings: { images: ["tiny"], quota: { instances: 2, memory_mib: 256 } },
  });
  await send("PUT", "projects/shop/members/mia", { role: "manager" });
  removeAfter(t, "shop1");

  const page = await enter(t, "", { user: "mia" });
  const forbidden = [];
  page.on(
    "response",
    (response) =>
      response.status() === 403 &&
      response.request().method() === "GET" &&
      forbidden.push(response.url()),
  );
  await see(page, "There are no instances yet");
  await click(page, "Create");
  await see(page, "2 instances, 256 MiB of memory");
  await fill(dialog(page), {
    Name: "shop1",
    "User in the guest": "mia",
    Password: "open-sesame",
    "Disk in GiB": 0.01,
  });
  await click(page, "Show the plan");
  await see(page.getByRole("alert"), /quota/);
  await examine(page, "member-create");
  await runJob(page, "Create", { form: { "Memory in MiB": 64 } });
  await examine(page, "member-created");

  await click(page, "Open the console to log in", "link");
  await see(page, "Log in as mia with the password");
  await see(page, "TICK");
  await page.keyboard.type("ii");
  await see(page, "IGNORE 0");
  await examine(page, "member-console");
  assert.equal((await instance("shop1")).project, "shop");

  await click(page, "Back to the instance", "link");
  for (const name of [
    "Hardware",
    "Snapshots",
    "Backups",
    "Settings",
    "History",
    "Images",
    "Networks",
    "Jobs",
    "Projects",
    "Account",
    "Instances",
  ]) {
    await page.getByRole("link", { name, exact: true }).first().click();
    await page.locator("a[aria-current=page]", { hasText: name }).waitFor();
    await page.getByText("Loading…").first().waitFor({ state: "detached" });
    assert.deepEqual(await page.getByRole("alert").allInnerTexts(), [], name);
  }

  await click(page, "shop1", "link");
  await click(page, "Hardware", "link");
  await change(page, "Resize", { form: { CPUs: 2 } });
  await click(page, "Snapshots", "link");
  await routine(page, "Take a snapshot", { form: {} });
  const { usage } = await get("projects/shop");
  assert.deepEqual([usage.vcpus, usage.snapshots], [2, 1]);

  assert.deepEqual(await openMenu(page), ["Force off", "Reinstall", "Delete"]);
  await page.keyboard.press("Escape");
  await change(page, "Delete", { inMenu: true, confirm: "shop1" });
  assert.equal((await get("projects/shop")).usage.vcpus, 0);
  assert.deepEqual(forbidden, []);
});
