import assert from "node:assert/strict";
import { test } from "node:test";
import { REAL_GUEST, create, gantry, get, instance, list, removeAfter, send } from "../cluster.mjs";
import { examine } from "../examine.mjs";
import {
  JARGON,
  change,
  click,
  dialog,
  enter,
  fill,
  routine,
  row,
  runJob,
  see,
  visit,
} from "../user.mjs";

test("task 2: find an instance", async (t) => {
  const page = await enter(t, "instances");
  await see(page, `${(await get("instances")).total} instances`);
  await click(page, "Next");
  await see(page, "web55");
  await click(page, "Previous");
  await see(page, "web40");
  await click(page, "Name");
  await see(page.getByRole("rowheader").first(), "web55");

  await fill(page, { Search: "web5" });
  await see(page, /^7 instances/);
  await fill(page, { State: "stopped" });
  await see(page, /^0 instances/);
  gantry("instance stop web5");
  await see(page, "web5");
  await page.reload();
  await see(page, /^1 instance$/);
});

test("task 4: start, stop and reboot", async (t) => {
  const page = await enter(t, "instances/web3");
  assert.match(await change(page, "Stop"), /from running to stopped/);
  assert.equal((await instance("web3")).status, "stopped");
  await routine(page, "Start");
  assert.equal((await instance("web3")).status, "running");
  await change(page, "Reboot");
  assert.equal((await instance("web3")).status, "running");
  assert.ok((await list("jobs")).some((job) => job.summary === "INSTANCE_REBOOT(web3)"));
});

test("task 10: migrate", async (t) => {
  await create(t, "shared");
  const page = await enter(t, "instances/shared");
  const plan = await change(page, "Migrate", { inMenu: true, form: {} });
  const { node } = await instance("shared");
  assert.ok(plan.includes(`from node2.demo to ${node}`), plan);
  await see(page, node);
  await change(page, "Fail over", { inMenu: true, form: { "Target node": "node2.demo" } });
  assert.equal((await instance("shared")).node, "node2.demo");

  await create(t, "local", { ...REAL_GUEST, disk_template: "file" });
  await visit(page, "instances/local");
  await see(page, "4 MiB, file");
  await change(page, "Migrate", { inMenu: true, form: { "Target node": "node3.demo" } });
  const moved = await instance("local");
  assert.deepEqual([moved.node, moved.status], ["node3.demo", "running"]);
});

test("task 12: force off a guest that ignores the power button", async (t) => {
  await create(t, "stuck", REAL_GUEST);
  const page = await enter(t, "instances/stuck/serial");
  await see(page, "TICK");
  await page.keyboard.type("i");
  await see(page, "IGNORE 1");
  await click(page, "Back to the instance", "link");
  await change(page, "Force off", { inMenu: true });
  assert.equal((await instance("stuck")).status, "stopped");
});

test("suspend a guest, continue it, and discard its memory", async (t) => {
  await create(t, "asleep", REAL_GUEST);
  const page = await enter(t, "instances/asleep");
  await change(page, "Suspend", { inMenu: true });
  assert.equal((await instance("asleep")).status, "suspended");
  await routine(page, "Start");
  assert.equal((await instance("asleep")).status, "running");
  await change(page, "Suspend", { inMenu: true });
  await change(page, "Discard memory", { inMenu: true });
  assert.equal((await instance("asleep")).status, "stopped");
});

test("task 13: act on many instances", async (t) => {
  const page = await enter(t, "instances?search=web4");
  await fill(page, { "Select all on this page": true, "Select web4": false });
  await see(page, "10 selected");
  await examine(page, "instances-selected");
  await change(page, "Stop");
  assert.equal((await get("instances?search=web4&status=stopped")).total, 10);
  assert.equal((await instance("web4")).status, "running");
});

test("a row has the actions of its instance", async (t) => {
  await create(t, "rowed");
  const page = await enter(t, "instances?search=rowed");
  await click(page, "Actions for rowed");
  await click(page, "Stop", "menuitem");
  await runJob(page, "Stop");
  await click(dialog(page), "Close");
  await routine(page, "Start rowed");
  assert.equal((await instance("rowed")).status, "running");
});

test("a routine action that fails says why until it is dismissed", async (t) => {
  await create(t, "huge", { start: false });
  gantry("instance modify -f --ignore-ipolicy -B memory=10T huge");
  const page = await enter(t, "instances/huge");
  await click(page, "Start");
  await see(page.getByRole("alert"), /memory/);
  await click(page, "Jobs", "link");
  await examine(page, "toast");
  await click(page, "Dismiss");
  await page.getByRole("alert").waitFor({ state: "detached" });
});

test("an action on many leaves out the instances that refuse it", async (t) => {
  await create(t, "pair1");
  await create(t, "pair2");
  const page = await enter(t, "instances/pair1/settings");
  await routine(page, "Protect");

  await visit(page, "instances?search=pair");
  await fill(page, { "Select all on this page": true });
  await click(page, "Delete");
  await see(page.getByRole("alert"), /pair1.*protected/);
  await examine(page, "plan-many");
  await page.getByLabel("to confirm").fill("2 instances");
  await click(dialog(page), "Delete");
  await see(page, /^1 instance$/);
  await send("PATCH", "instances/pair1", { protected: false });
});

test("task 14: delete", async (t) => {
  await create(t, "doomed");
  const page = await enter(t, "instances/doomed");
  await click(page, "More");
  await examine(page, "instance-menu");
  await click(page, "Delete", "menuitem");
  await page.getByLabel("to confirm").fill("another");
  await page.keyboard.press("Enter");
  await dialog(page).getByRole("button", { name: "Delete", disabled: true }).waitFor();
  await click(page, "Cancel");

  await change(page, "Delete", { inMenu: true, confirm: "doomed" });
  await page.waitForURL(/instances$/);
  assert.deepEqual(await list("instances?search=doomed"), []);
});

test("task 18: see all settings", async (t) => {
  const page = await enter(t, "instances/guest/settings");
  await see(page, "maxmem");
  await examine(page, "instance-settings");
  await see(page.getByRole("table", { name: "Processors and memory" }), "Memory at start");
  const shown = await page.getByRole("rowheader").allInnerTexts();
  const guest = await instance("guest");
  for (const { name } of [...guest.all_hypervisor_parameters, ...guest.all_backend_parameters])
    assert.ok(shown.includes(name), name);

  await change(page, "Set a parameter", { form: { Name: "start_order", Value: 10 } });
  await fill(page, { "Search parameters": "start order" });
  await change(page, "Change", { within: row(page, "start_order"), form: { start_order: 20 } });
  assert.equal((await instance("guest")).settings.start_order, "20");
});

test("task 19: edit tags and notes, and find that in the history", async (t) => {
  await create(t, "billing", { tags: ["old", "kept"] });
  const page = await enter(t, "instances/billing");
  for (const [label, text] of Object.entries({
    Tags: "kept new",
    Notes: "Call <b>Ana</b> first.",
  })) {
    await click(page, `Edit ${label.toLowerCase()}`);
    await fill(page, { [label]: text });
    await examine(page, "instance-editing");
    await routine(page, "Save");
  }
  await see(page, "Call <b>Ana</b> first.");
  const { tags, notes } = await instance("billing");
  assert.deepEqual([tags.sort(), notes], [["kept", "new"], "Call <b>Ana</b> first."]);

  await click(page.getByRole("main"), "History", "link");
  await see(page, /Notes .*to Call/);
  assert.doesNotMatch(await page.getByRole("main").innerText(), JARGON);
  await examine(page, "instance-history");
});

test("an instance is renamed and reinstalled", async (t) => {
  await create(t, "before", { ...REAL_GUEST, start: false });
  removeAfter(t, "after");
  const page = await enter(t, "instances/before");
  await change(page, "Rename", { inMenu: true, form: { "New name": "after" } });
  await page.getByRole("heading", { name: "after" }).waitFor();
  await change(page, "Reinstall", {
    inMenu: true,
    form: { "User in the guest": "ana" },
    confirm: "after",
  });
  assert.equal((await instance("after")).os_parameters.user, "ana");
});
