// Runs an instance's whole life with the types from openapi-typescript: client.mjs URL TOKEN
import createClient from "openapi-fetch";
import type { components, paths } from "./schema.js";

declare const process: { argv: string[] };
type Schemas = components["schemas"];
type Answer<T> = Promise<{ data?: T; error?: Schemas["Problem"] }>;

const api = createClient<paths>({ baseUrl: process.argv[2], headers: { Authorization: `Bearer ${process.argv[3]}` } });

function assert(condition: unknown, context: unknown): asserts condition {
  if (!condition) throw new Error(JSON.stringify(context));
}

async function runJob(request: Answer<Schemas["Submitted"] | Schemas["Plan"]>) {
  const { data, error } = await request;
  assert(data && "job" in data && data.job !== null, error);
  const params = { path: { job_id: data.job } };
  // The stream ends with the job.
  await api.GET("/3/jobs/{job_id}/events", { params, parseAs: "text" });
  const job = await api.GET("/3/jobs/{job_id}", { params });
  assert(job.data?.status === "success", job);
}

const name = "typescript";
const path = { instance_name: name };
const params = { path };
const body = { name, os: "noop", memory_mib: 32, node: "node2.demo", disk_template: "sharedfile", disks: [{ size_mib: 4 }] };

// @ts-expect-error: the types must be exact enough to catch this.
const refused = await api.POST("/3/instances", { body: { ...body, vcpus: "two" } });
assert(refused.error?.pointer === "/vcpus", refused);

await runJob(api.POST("/3/instances", { body }));
await runJob(api.PATCH("/3/instances/{instance_name}", { params, body: { vcpus: 2 } }));
await runJob(api.POST("/3/instances/{instance_name}/migrate", { params, body: { node: "node3.demo" } }));
await runJob(api.POST("/3/instances/{instance_name}/stop", { params }));
await runJob(api.PATCH("/3/instances/{instance_name}/disks/{disk}", { params: { path: { ...path, disk: "0" } }, body: { size_mib: 8 } }));
await runJob(api.POST("/3/instances/{instance_name}/snapshots", { params, body: { name: "before" } }));
await runJob(api.POST("/3/instances/{instance_name}/snapshots/{snapshot_name}/revert", { params: { path: { ...path, snapshot_name: "before" } } }));
await runJob(api.POST("/3/instances/{instance_name}/start", { params }));

const { data } = await api.GET("/3/instances/{instance_name}", { params });
assert(data?.status === "running" && data.vcpus === 2 && data.node === "node3.demo" && data.disks[0].size_mib === 8, data);

await runJob(api.DELETE("/3/instances/{instance_name}", { params }));
const gone = await api.GET("/3/instances/{instance_name}", { params });
assert(gone.error?.status === 404, gone);
