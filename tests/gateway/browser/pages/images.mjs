import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { REAL_GUEST, create, find, instance, removeAfter, send } from "../cluster.mjs";
import { examine } from "../examine.mjs";
import { bootableIso } from "../iso.mjs";
import {
  awaitSuccess,
  change,
  click,
  dialog,
  enter,
  fill,
  row,
  runJob,
  see,
  visit,
} from "../user.mjs";

const SMALL = { "Memory in MiB": 64, "Disk in GiB": 0.01, Network: "None" };
const SSH_KEY =
  "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f ana@example";

test("task 8: create an instance from a cloud image", async (t) => {
  removeAfter(t, "cloud");
  const page = await enter(t, "instances");
  await click(page, "Create");
  await page.getByText("Customize with cloud-init").click();
  await fill(dialog(page), {
    Name: "web1",
    "Operating system": "tiny",
    "User in the guest": "ana",
    "SSH keys": SSH_KEY,
    "User data": "#cloud-config\n",
    ...SMALL,
  });
  await click(page, "Show the plan");
  await see(page.getByRole("alert"), /already/);
  await page.locator("[name=name][aria-invalid=true]:focus").waitFor();
  await examine(page, "form-error");

  await fill(dialog(page), { Name: "cloud" });
  await click(page, "Show the plan");
  await click(page, "Back");
  await runJob(page, "Create", { form: {} });
  await click(page, "Open the console to log in", "link");
  await see(page, "ssh ana@cloud");
  await see(page, "TICK");
  const { os_parameters } = await instance("cloud");
  assert.equal(os_parameters["ssh-keys"].trim(), SSH_KEY);
  assert.equal(os_parameters["user-data"], "#cloud-config\n");
});

test("task 20: upload an ISO", async (t) => {
  const buffer = bootableIso("RESCUE");
  const page = await enter(t, "images");
  await click(page, "Upload");
  await page
    .getByLabel("File")
    .setInputFiles({ name: "Rescue 1.iso", mimeType: "application/x-cd-image", buffer });
  await examine(page, "form-upload");

  const held = new Promise((resolve) => page.route("**/3/images/*", resolve, { times: 1 }));
  await click(dialog(page), "Upload");
  await page.getByRole("progressbar", { name: "Upload" }).waitFor();
  await (await held).continue();
  await awaitSuccess(page);
  await click(page, "Close");
  const { kind, sha256 } = await find("images", "rescue-1");
  assert.deepEqual([kind, sha256], ["iso", createHash("sha256").update(buffer).digest("hex")]);
  await examine(page, "images");

  await change(page, "Delete", { within: row(page, "rescue-1"), confirm: "rescue-1" });
  assert.equal(await find("images", "rescue-1"), undefined);
});

test("an image is added from a URL", async (t) => {
  const server = createServer((_, response) => response.end(bootableIso("REMOTE")));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());

  const page = await enter(t, "images");
  await change(page, "Add from a URL", {
    form: {
      Name: "remote",
      URL: `http://127.0.0.1:${server.address().port}/remote.iso`,
      "Accept it without a checksum": true,
    },
  });
  assert.equal((await find("images", "remote")).kind, "iso");
});

test("task 21: install from an ISO", async (t) => {
  await send("PUT", "images/installer", bootableIso("THE INSTALLER RUNS"));
  removeAfter(t, "fresh");
  const page = await enter(t, "instances");
  await click(page, "Create");
  await runJob(page, "Create", {
    form: { Name: "fresh", "Install from": "iso", ISO: "installer", ...SMALL },
  });
  await click(page, "Open the display to install", "link");
  await page.locator("canvas:focus").waitFor();
  await click(page, "Serial console", "link");
  await see(page, "THE INSTALLER RUNS");

  await visit(page, "instances/fresh/hardware");
  await change(page, "Change the CD", { form: { ISO: "None: eject the CD" } });
  assert.equal((await instance("fresh")).cdrom, null);
});

test("task 23: clone an instance, and make a template", async (t) => {
  await create(t, "golden", { ...REAL_GUEST, start: false });
  removeAfter(t, "twin");
  const page = await enter(t, "instances/golden");
  await change(page, "Make a template", { inMenu: true, form: { "Name of the image": "base" } });
  assert.equal((await find("images", "base")).kind, "template");

  await change(page, "Clone", {
    inMenu: true,
    form: { "Name of the clone": "twin", "Start it": true },
  });
  await click(page, "Console", "link");
  await see(page, "TICK");
  assert.equal((await instance("twin")).status, "running");
});
