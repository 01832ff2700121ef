import assert from "node:assert/strict";
import { test } from "node:test";
import { REAL_GUEST, create, instance } from "../cluster.mjs";
import { examine } from "../examine.mjs";
import { change, enter, row, see } from "../user.mjs";

test("task 15: change CPUs and memory", async (t) => {
  await create(t, "resized", { ...REAL_GUEST, memory_mib: 64 });
  const page = await enter(t, "instances/resized/hardware");
  const plan = await change(page, "Resize", { form: { CPUs: 2, "Memory in MiB": 96 } });
  assert.match(plan, /memory from 64 MiB to 96 MiB/);
  await see(page, "Pending changes");
  await examine(page, "instance-pending");

  await change(page, "Reboot");
  await page.getByText("Pending changes").waitFor({ state: "detached" });
  const { vcpus, memory_mib, needs_restart } = await instance("resized");
  assert.deepEqual([vcpus, memory_mib, needs_restart], [2, 96, false]);
});

test("firmware and boot order are part of the hardware", async (t) => {
  await create(t, "booted", { ...REAL_GUEST, interfaces: [{ network: "office" }], start: false });
  const page = await enter(t, "instances/booted/hardware");
  await change(page, "Firmware and boot", {
    form: { "Boot order": "network", "CPU model": "qemu64" },
  });
  await see(page, "qemu64");
  const own = (await instance("booted")).all_hypervisor_parameters.filter((one) => !one.is_default);
  assert.deepEqual(own.map(({ name, value }) => `${name}=${value}`).sort(), [
    "boot_order=network",
    "cpu_type=qemu64",
  ]);
});

test("task 16: add, grow and delete disks", async (t) => {
  await create(t, "store", { start: false });
  const sizes = async () => (await instance("store")).disks.map((disk) => disk.size_mib);
  const page = await enter(t, "instances/store/hardware");
  await change(page, "Add a disk", { form: { "Size in GiB": 0.01, Name: "data" } });
  await change(page, "Grow", { within: row(page, "data"), form: { "New size in GiB": 0.02 } });
  assert.deepEqual(await sizes(), [4, 20]);
  await change(page, "Delete", { within: row(page, "data"), confirm: "disk 1" });
  assert.deepEqual(await sizes(), [4]);
});

test("task 17: add, change and remove interfaces", async (t) => {
  await create(t, "router", { start: false });
  const addresses = async () => (await instance("router")).interfaces.map((nic) => nic.ip);
  const page = await enter(t, "instances/router/hardware");
  await change(page, "Add an interface", { form: { Network: "office" } });
  await see(page, (await addresses())[0]);
  await examine(page, "instance-hardware");
  await change(page, "Change", { form: { "IPv4 address": "192.0.2.77" } });
  assert.deepEqual(await addresses(), ["192.0.2.77"]);
  await change(page, "Remove");
  assert.deepEqual(await addresses(), []);
});

test("an instance gets a replica, and loses it", async (t) => {
  await create(t, "copied", { disk_template: "file", start: false });
  const page = await enter(t, "instances/copied");
  await change(page, "Replicate", { inMenu: true, form: { "Node of the replica": "node3.demo" } });
  await change(page, "Update the replica", { inMenu: true });
  const { replica } = await instance("copied");
  assert.deepEqual([replica.node, replica.is_current], ["node3.demo", true]);
  await change(page, "Delete the replica", { inMenu: true });
  assert.equal((await instance("copied")).replica, null);
});
