import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { create, diskFile, find, instance, list, removeAfter, send } from "../cluster.mjs";
import { examine } from "../examine.mjs";
import {
  SLOW,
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

const writeDisk = (name, text) => writeFileSync(diskFile(name), text, { flag: "r+" });
const readDisk = (name) => readFileSync(diskFile(name)).toString("latin1", 0, 3);

function directoryFor(t, repository) {
  const location = `${process.env.WORK}/${repository}`;
  mkdirSync(location);
  t.after(() => send("DELETE", `repositories/${repository}`));
  return location;
}

async function addRepository(t, name) {
  const location = directoryFor(t, name);
  await send("POST", "repositories", { name, location, key: "5a".repeat(32) });
}

test("task 22: take a snapshot, revert to it and delete it", async (t) => {
  await create(t, "wiki", { start: false });
  writeDisk("wiki", "old");
  const page = await enter(t, "instances/wiki/snapshots");
  await routine(page, "Take a snapshot", { form: { Name: "before-upgrade" } });
  await see(row(page, "before-upgrade"), "ready");
  await examine(page, "instance-snapshots");

  writeDisk("wiki", "new");
  await change(page, "Revert", { confirm: "wiki" });
  assert.equal(readDisk("wiki"), "old");
  await change(page, "Delete");
  assert.deepEqual((await instance("wiki")).snapshots, []);
});

test("task 24: back up, to a repository whose key the user has saved", async (t) => {
  const location = directoryFor(t, "nas");
  const page = await enter(t, "backups");
  await click(page, "Add a repository");
  await fill(dialog(page), { Name: "nas", Location: location });
  await click(page, "Show the plan");
  await page.locator("[type=checkbox]:invalid:focus").waitFor();
  const [download] = await Promise.all([
    page.waitForEvent("download"),
    click(page, "Download the key", "link"),
  ]);
  await runJob(page, "Add a repository", { form: { "I have saved the key": true } });

  await visit(page, "instances/guest/backups");
  await change(page, "Back up", { form: { Repository: "nas" } });
  await row(page, "nas").waitFor();
  await examine(page, "instance-backups");
  await change(page, "Run a drill", {
    form: { Repository: "nas", "Console text after booting": "GANTRY-GUEST UP" },
  });
  await click(page, "Summary", "link");
  await see(page, "Last drill");

  await send("DELETE", "repositories/nas");
  const key = readFileSync(await download.path(), "utf8").trim();
  await send("POST", "repositories", { name: "nas", location, key });
  assert.equal((await list("repositories/nas/backups?instance=guest")).length, 1);
});

test("task 25: restore, in place and as a new instance", async (t) => {
  await create(t, "mail", { start: false });
  await addRepository(t, "vault");
  writeDisk("mail", "old");
  await send("POST", "instances/mail/backups", { repository: "vault" });
  writeDisk("mail", "new");

  const page = await enter(t, "instances/mail/backups");
  await change(page, "Restore", { confirm: "mail" });
  assert.equal(readDisk("mail"), "old");

  removeAfter(t, "mail2");
  await visit(page, "backups/vault");
  await see(page, "Latest backups");
  await change(page, "Restore as new", { form: { Name: "mail2" } });
  assert.equal(readDisk("mail2"), "old");
});

test("task 26: schedule backups, and see their results", async (t) => {
  await create(t, "ledger", { start: false, tags: ["nightly"] });
  await addRepository(t, "offsite");
  const page = await enter(t, "backups");
  await examine(page, "backups");
  await click(page, "offsite", "link");
  await change(page, "Set the schedule", {
    form: {
      Schedule: "02:30",
      "Only instances with the tag": "nightly",
      "Keep daily": 7,
      "Console text after booting": "login:",
    },
  });
  const { next_run, tag, keep, drill_pattern } = await find("repositories", "offsite");
  assert.match(next_run, /T02:30/);
  assert.deepEqual([tag, keep.daily, drill_pattern], ["nightly", 7, "login:"]);

  const results = page.getByRole("table", { name: "Results" });
  await send("POST", "instances/ledger/backups", { repository: "offsite" });
  await see(row(results, "ledger"), "success");
  await click(page, "Refresh");
  await see(page, "was stopped");
  await examine(page, "repository");

  await visit(page, "backups/unmounted");
  await see(row(results, "archive"), /failed \d+ time/, SLOW);
  await examine(page, "repository-failing");
  await visit(page, "backups");
  await see(row(page, "unmounted"), "1 of 1 failing");
});
