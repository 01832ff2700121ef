import assert from "node:assert/strict";
import { test } from "node:test";
import { create, get, instance, list, pauseJobs, send, withDeadNode } from "../cluster.mjs";
import { examine } from "../examine.mjs";
import {
  SLOW,
  apply,
  change,
  click,
  dialog,
  enter,
  fill,
  routine,
  openSection,
  row,
  see,
  visit,
} from "../user.mjs";

test("a node's page says what its failure would do", async (t) => {
  const page = await enter(t, "nodes");
  await page.getByRole("meter", { name: "Memory" }).nth(2).waitFor();
  await examine(page, "nodes");
  await click(page, "Reboot nodes");
  await click(page, "Select all");
  const selected = page.getByRole("checkbox", { checked: true });
  await selected.nth(2).waitFor();
  assert.equal(await selected.count(), 3);
  await examine(page, "form-reboot-nodes");
  await click(page, "Cancel");

  await click(page, "node2.demo", "link");
  await click(page, "Simulate");
  await see(page.getByRole("table", { name: "Instances that stop" }), "guest", SLOW);
  await examine(page, "node-forecast");
});

test("a node group is created, gets a node, and is deleted", async (t) => {
  const page = await enter(t, "groups");
  await routine(page, "Create a group", { form: { Name: "rack2" } });
  await examine(page, "groups");
  await click(page, "rack2", "link");
  await change(page, "Add nodes", { form: { "node3.demo": true } });
  assert.deepEqual((await get("groups/rack2")).nodes, ["node3.demo"]);
  await examine(page, "group");

  await send("PATCH", "groups/default", { add_nodes: ["node3.demo"] });
  await change(page, "Delete");
  await page.waitForURL(/groups$/);
  assert.equal((await list("groups")).length, 1);
});

test("task 29: take a node out of service", async (t) => {
  await create(t, "lodger", { node: "node3.demo" });
  const page = await enter(t, "nodes/node3.demo");
  await click(page, "Take out of service");
  // Depending on the processors of this machine, the other nodes have too many vCPUs already.
  await fill(page, { "Accept conflicts": true });
  await see(page.getByRole("table", { name: "Plan" }), "Moves live");
  await examine(page, "form-take-out-of-service");
  await click(dialog(page), "Take out of service");
  await see(page.getByRole("status"), "succeeded", SLOW);
  const { role, primary_instances } = await get("nodes/node3.demo");
  assert.deepEqual([role, primary_instances], ["drained", 0]);
  assert.equal((await instance("lodger")).status, "running");

  await visit(page, "nodes/node3.demo");
  await apply(page, "Return to service");
  await see(page.getByRole("status"), "succeeded", SLOW);
  assert.notEqual((await get("nodes/node3.demo")).role, "drained");
  assert.equal((await instance("lodger")).node, "node3.demo");
});

test("task 7: rebalance, in a workflow", async (t) => {
  const score = async () => (await get("groups/default/balance")).initial_score;
  const before = await score();
  const page = await enter(t, "balance");
  const verb = await page.getByRole("button", { name: /Carry out/ }).innerText();
  await examine(page, "balance");

  const releaseJobs = pauseJobs(t);
  await apply(page, verb);
  await apply(page, "Pause");
  await see(page.getByRole("status"), "paused");
  await apply(page, "Resume");
  releaseJobs();
  await see(page.getByRole("status"), "succeeded", SLOW);
  assert.ok((await score()) < before);
  await examine(page, "workflow");

  await openSection(page, "Workflows");
  await row(page, `Balance ${(await list("workflows"))[0].id}`).waitFor();
  await examine(page, "workflows");
});

test("task 11: recover from a dead node", async (t) => {
  await create(t, "survivor", { node: "node3.demo" });
  const page = await enter(t, "");
  await row(page, /node3.*online/).waitFor();

  await withDeadNode(async () => {
    await row(page, /node3.*does not answer/).waitFor(SLOW);
    await see(page, "on a node that is down");
    await page
      .locator(".findings > li:first-child")
      .filter({ hasText: "ENODERPC" })
      .getByRole("button", { name: "Recover" })
      .waitFor();
    await examine(page, "overview-dead-node");

    await visit(page, "instances/survivor");
    await see(page.getByRole("status"), "node is down");
    assert.equal(await page.getByRole("button", { name: "Start" }).count(), 0);
    await change(page, "Recover", {
      form: { "I have made sure that the machine is powered off": true },
    });
    const { node, status } = await instance("survivor");
    assert.notEqual(node, "node3.demo");
    assert.equal(status, "running");
  });

  await visit(page, "nodes/node3.demo");
  await change(page, "Return to service");
  await see(page.getByRole("status"), "online", SLOW);
});
