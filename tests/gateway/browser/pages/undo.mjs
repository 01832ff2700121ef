import assert from "node:assert/strict";
import { test } from "node:test";
import { create, get, instance, list, send } from "../cluster.mjs";
import { examine } from "../examine.mjs";
import { change, click, dialog, enter, row, see } from "../user.mjs";

test("the bin restores and purges an instance", async (t) => {
  await create(t, "regretted");
  const { uuid } = await instance("regretted");
  await send("DELETE", "instances/regretted");
  const page = await enter(t, "bin");
  await see(page, "regretted");
  await examine(page, "bin");
  await change(page, "Restore", { within: row(page, "regretted"), form: {} });
  assert.equal((await instance("regretted")).uuid, uuid);

  await send("DELETE", "instances/regretted");
  await change(page, "Purge", { within: row(page, "regretted"), confirm: "regretted" });
  assert.ok((await list("bin")).every((entry) => entry.uuid !== uuid));
});

test("the bin gets another time", async (t) => {
  const page = await enter(t, "bin");
  await change(page, "Change", { form: { Hours: 48 } });
  assert.equal((await get("cluster")).bin_time_s, 48 * 3600);
});

test("a job is undone once", async (t) => {
  await create(t, "edited");
  const job = await send("PATCH", "instances/edited", { notes: "wrong" });
  const page = await enter(t, `jobs/${job.id}`);
  await change(page, "Undo");
  assert.equal((await instance("edited")).notes, "");

  await click(page, "Undo");
  await see(dialog(page).getByRole("alert"), /has changed notes of instance edited since/);
});
