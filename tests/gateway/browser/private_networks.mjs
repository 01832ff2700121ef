// Uses a private network. The cluster must have only fake guests, or it would change this machine.
import assert from "node:assert/strict";
import { test } from "node:test";
import { create, get } from "./cluster.mjs";
import { examine } from "./examine.mjs";
import { change, click, enter, row, see } from "./user.mjs";

test("a private network needs only a name, and a port is forwarded into it", async (t) => {
  const page = await enter(t, "networks");
  await change(page, "Create a private network", { form: { Name: "lab" } });
  await see(row(page, "lab"), "lab.internal");
  await create(t, "served", { interfaces: [{ network: "lab" }] });

  await click(page, "lab", "link");
  await see(page, "NAME.lab.internal");
  await change(page, "Forward a port", { form: { Instance: "served", "Port of the nodes": 8080 } });
  assert.equal((await get("networks/lab")).forwards[0].guest_port, 8080);
  await examine(page, "forwards");
  await change(page, "Remove", { within: row(page, "8080/tcp") });
  assert.deepEqual((await get("networks/lab")).forwards, []);
});
