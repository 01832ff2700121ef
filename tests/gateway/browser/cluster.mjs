// Prepares and checks the cluster without the web interface.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { setTimeout } from "node:timers/promises";
import { request } from "playwright-core";
import { password, url } from "./browser.mjs";

const client = await request.newContext({ ignoreHTTPSErrors: true, timeout: 90_000 });

export const gantry = (line) =>
  execFileSync(process.env.PROGRAM, line.split(" "), { stdio: "pipe" }).toString().trim();

export const basic = (user, secret = password) => `Basic ${btoa(`${user}:${secret}`)}`;

export async function statusAs(authorization, path) {
  return (await client.get(`${url}/3/${path}`, { headers: { authorization } })).status();
}

/** Sends a request as an administrator, and waits for its job if it has one. */
export async function send(method, path, data) {
  const response = await client.fetch(`${url}/3/${path}`, {
    method,
    data,
    headers: { authorization: basic("admin") },
  });
  assert.ok(response.ok(), `${method} ${path}: ${await response.text()}`);
  if (response.status() === 204) return;
  const answer = await response.json();
  if (response.status() !== 202 || !answer.job) return answer;

  await waitUntil(async () => (await get(`jobs/${answer.job}`)).ended);
  const job = await get(`jobs/${answer.job}`);
  assert.equal(job.status, "success", JSON.stringify(job.ops));
  return job;
}

export const get = (path) => send("GET", path);
export const list = async (path) => (await get(path)).items;
export const find = async (path, name) => (await list(path)).find((item) => item.name === name);
export const instance = (name) => get(`instances/${name}`);

export async function waitUntil(check) {
  const end = Date.now() + 90_000;
  while (!(await check())) {
    assert.ok(Date.now() < end, `never true: ${check}`);
    await setTimeout(100);
  }
}

/** Creates a fake instance for one test. */
export async function create(t, name, fields = {}) {
  removeAfter(t, name);
  await send("POST", "instances", {
    name,
    node: "node2.demo",
    hypervisor: "fake",
    os: "noop",
    memory_mib: 32,
    disks: [{ size_mib: 4 }],
    ...fields,
  });
}

/** The fields of an instance that boots the tiny guest under QEMU. */
export const REAL_GUEST = { hypervisor: "kvm", os: "image:tiny" };

export function removeAfter(t, name) {
  t.after(async () => {
    if (await find(`instances?search=${name}`, name))
      gantry(`instance remove -f --shutdown-timeout 0 ${name}`);
  });
}

export const diskFile = (name) => gantry(`instance info ${name}`).match(/\/\S+disk0/)[0];

/** Runs `check` while the daemon of node3 is suspended. */
export async function withDeadNode(check) {
  process.kill(+process.env.THIRD_DAEMON, "SIGSTOP");
  try {
    await check();
  } finally {
    process.kill(+process.env.THIRD_DAEMON, "SIGCONT");
  }
}

/** Holds back new jobs, and returns a function that releases them. */
export function pauseJobs(t) {
  gantry('filter add --priority 1 --action PAUSE --predicates [["jobid",[">","id","watermark"]]]');
  const resume = () =>
    gantry("filter list --no-headers -o uuid").replace(/.+/, (id) => gantry(`filter delete ${id}`));
  t.after(resume);
  return resume;
}
