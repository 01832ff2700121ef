import assert from "node:assert/strict";
import { test } from "node:test";
import { REAL_GUEST, create, gantry, get, instance, pauseJobs, waitUntil } from "../cluster.mjs";
import { examine } from "../examine.mjs";
import { JARGON, SLOW, click, enter, fill, routine, see, visit } from "../user.mjs";

test("task 1: see the cluster's health, and fix a finding with its button", async (t) => {
  gantry("cluster watcher pause 1h");
  t.after(() => gantry("cluster watcher continue"));
  await create(t, "crashed", { ...REAL_GUEST, hypervisor_parameters: { user_shutdown: "false" } });
  const page = await enter(t, "instances/crashed/serial", {
    permissions: ["clipboard-read", "clipboard-write"],
  });
  await see(page, "TICK");
  await page.keyboard.type("q");
  await see(page, "Connect again");

  await click(page, "Overview", "link");
  const finding = page.getByRole("listitem").filter({ hasText: "EINSTANCEDOWN" });
  await finding.getByText("On the command line").click(SLOW);
  await finding.getByRole("button", { name: "Copy" }).first().click();
  assert.equal(
    await page.evaluate(() => navigator.clipboard.readText()),
    await finding.getByRole("code").first().innerText(),
  );
  await see(finding, "gantry instance start crashed");
  await see(page.getByRole("region", { name: "Total: Nodes" }), "3 online");
  await page.locator("figure canvas").nth(3).waitFor(SLOW);
  await examine(page, "overview");

  await routine(page, "Start", { within: finding });
  await finding.waitFor({ state: "detached" });
  assert.equal((await instance("crashed")).status, "running");
});

test("task 3: see graphs, and find the busy guest", async (t) => {
  await waitUntil(async () => (await instance("guest")).used_cpus !== null);
  const page = await enter(t, "instances?descending=true");
  await click(page, "Memory");
  await page
    .getByRole("row")
    .nth(1)
    .filter({ hasText: "guest" })
    .getByRole("meter", { name: "CPU" })
    .waitFor();
  await examine(page, "instances");

  for (const [kind, name] of [
    ["instance", "guest"],
    ["node", "node2.demo"],
  ]) {
    await visit(page, `${kind}s/${name}`);
    await page.getByRole("heading", { name }).waitFor();
    await page.locator("figure canvas").nth(3).waitFor(SLOW);
    await see(page, "peak");
    await examine(page, kind);
    const [answer] = await Promise.all([
      page.waitForResponse(/period=month/),
      click(page, "Last month"),
    ]);
    assert.ok((await answer.json()).points.length);
  }
});

test("task 6: follow jobs and their logs, and cancel one", async (t) => {
  const page = await enter(t, "jobs");
  await see(page, "Submitted");
  assert.doesNotMatch(await page.getByRole("main").innerText(), JARGON);
  await examine(page, "jobs");

  await fill(page, { State: "queued" });
  const resume = pauseJobs(t);
  const [first, second] = [1, 2].map(() => gantry("debug delay --submit --print-jobid 3"));
  const openJob = (id) => page.locator(`main a[href="#/jobs/${id}"]`).click();
  await openJob(first);
  await click(page, "Cancel the job");
  await see(page.getByRole("status"), /^canceled$/);
  assert.equal((await get(`jobs/${first}`)).status, "canceled");

  await page.goBack();
  await openJob(second);
  await see(page.getByRole("status"), "queued");
  resume();
  await see(page.getByRole("listitem"), "running");
  await see(page, "success");

  const migration = gantry("instance migrate -f --submit --print-jobid -n node2.demo web9");
  await visit(page, `jobs/${migration}`);
  await see(page, `Job ${migration}: success`);
  await see(page.getByRole("log"), (await get(`jobs/${migration}`)).ops[0].log[0].text);
  await examine(page, "job");
});

test("a running job is in sight on every page", async (t) => {
  const page = await enter(t, "images");
  const job = gantry("debug delay --submit --print-jobid 60");
  const activity = page.getByRole("region", { name: "Toolbar" }).getByRole("progressbar");
  await activity.waitFor();
  await examine(page, "activity");
  gantry(`job cancel --kill --yes-do-it ${job}`);
  await activity.waitFor({ state: "detached" });
});

test("the cluster's history is in plain words", async (t) => {
  gantry("instance modify -B vcpus=2 web6");
  const page = await enter(t, "history");
  await see(page, /web6: CPUs .*to 2/);
  assert.doesNotMatch(await page.getByRole("main").innerText(), JARGON);
  await examine(page, "history");
});
