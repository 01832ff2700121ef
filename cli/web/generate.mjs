// Writes generated/: the types of API version 3, and the route of each operation.
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import openapiTS, { astToString } from "openapi-typescript";

const source = "../../transport/api/openapi.json";
const api = JSON.parse(readFileSync(source, "utf8"));

const routes = {};
for (const [path, methods] of Object.entries(api.paths)) {
  if (!path.startsWith("/3/")) continue;
  for (const [method, { operationId, parameters = [] }] of Object.entries(methods)) {
    routes[operationId] = { method, path, hasPlan: parameters.some(({ name }) => name === "plan") };
  }
}

// A request may leave out the fields that have a default.
const types = await openapiTS(api, {
  defaultNonNullable: false,
  rootTypes: true,
  rootTypesNoSchemaPrefix: true,
});

mkdirSync("generated", { recursive: true });
writeFileSync("generated/schema.ts", astToString(types));
writeFileSync("generated/routes.ts", `export const ROUTES = ${JSON.stringify(routes)} as const;\n`);
