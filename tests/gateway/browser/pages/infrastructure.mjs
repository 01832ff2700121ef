import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { find, get, list, waitUntil } from "../cluster.mjs";
import { examine } from "../examine.mjs";
import { apply, change, click, enter, fill, row, runJob, see } from "../user.mjs";

test("task 27: see and configure storage", async (t) => {
  const page = await enter(t, "storage");
  await page.getByRole("meter").first().waitFor();
  assert.equal(await page.getByRole("rowheader").count(), (await list("storage")).length);
  await click(page, "Node");
  await click(page, "Node");
  await see(page.getByRole("rowheader").first(), "node3.demo");
  await examine(page, "storage");

  await change(page, "Configure", { form: { "Disk templates": "sharedfile file diskless" } });
  assert.deepEqual((await get("cluster")).disk_templates, ["sharedfile", "file", "diskless"]);
});

test("the form that attaches a storage says what the nodes lack", async (t) => {
  const page = await enter(t, "storage");
  await click(page, "Attach storage");
  await fill(page, { Kind: "san", "Volume group": "missing" });
  await examine(page, "storage-attach");
  await click(page, "Show the plan");
  await see(page, /node1\.demo.*SAN group missing cannot hold disks/);
  assert.ok(!(await get("cluster")).disk_templates.includes("san"));
});

test("task 28: set up a network with a firewall", async (t) => {
  const page = await enter(t, "networks");
  await click(page, "Create a rule set");
  await fill(page.getByRole("group", { name: "Rule 1" }), { Ports: 443 });
  await click(page, "Add a rule");
  await fill(page.getByRole("group", { name: "Rule 2" }), {
    Action: "drop",
    "Peer subnet": "203.0.113.0/24",
  });
  await click(page, "Move up");
  await runJob(page, "Create a rule set", { form: { Name: "web" } });
  await click(page, "Close");
  await see(page, "Accept incoming TCP on port 443");
  const { rules } = await find("firewall", "web");
  assert.deepEqual(
    rules.map(({ action, ports, peer }) => [action, ports, peer]),
    [
      ["drop", null, "203.0.113.0/24"],
      ["accept", "443", null],
    ],
  );

  await change(page, "Create a network", {
    form: { Name: "dmz", "IPv4 subnet": "198.51.100.0/24", "IPv4 gateway": "198.51.100.1" },
  });
  await change(page, "Connect", { within: row(page, "dmz"), form: { Link: "br-dmz" } });
  await change(page, "Change", { within: row(page, "dmz"), form: { web: true } });
  const { gateway, connections, rule_sets } = await get("networks/dmz");
  assert.deepEqual([gateway, connections[0].link, rule_sets], ["198.51.100.1", "br-dmz", ["web"]]);
  await examine(page, "networks");
  await click(page, "dmz", "link");
  await see(page, "default on br-dmz");
  await examine(page, "network");
});

test("a receiver gets a test message, and a silence starts and ends", async (t) => {
  let nMessages = 0;
  const server = createServer((_, response) => response.end(`${++nMessages}`));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());

  const page = await enter(t, "notifications");
  await change(page, "Add a receiver", {
    form: {
      Name: "chat",
      Kind: "webhook",
      "Signing key": `whsec_${btoa("k".repeat(32))}`,
      URL: `http://127.0.0.1:${server.address().port}/`,
    },
  });
  await apply(page, "Test", { staysOpen: true });
  await click(page, "Close");
  await waitUntil(() => nMessages > 0);
  await change(page, "Change", { form: { Gets: "only errors" } });
  assert.equal((await get("notifications")).receivers[0].severity, "error");

  await change(page, "Start a silence", { form: { Node: "node3.demo" } });
  await see(page, "node node3.demo");
  await examine(page, "notifications");

  await change(page, "End");
  await change(page, "Remove");
  const { receivers, silences } = await get("notifications");
  assert.deepEqual([receivers, silences], [[], []]);
});
