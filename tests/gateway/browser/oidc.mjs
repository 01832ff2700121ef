// Logins through real OpenID providers: the gateway's, and a foreign one.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import Provider from "oidc-provider";
import { issuer, open, url } from "./browser.mjs";
import { gantry } from "./cluster.mjs";

function provider(issuer) {
  const redirect_uris = [`${url}/3/oidc/callback`];
  const client = (client_id) => ({
    client_id,
    client_secret: "client-secret",
    redirect_uris,
    grant_types: ["authorization_code", "refresh_token"],
  });
  const claims = (sub) => ({
    sub,
    email: `${sub.replace("unverified-", "")}@example.org`,
    email_verified: !sub.startsWith("unverified-"),
    groups: { bob: ["staff"], dan: ["sellers"] }[sub] ?? [],
  });
  return new Provider(issuer, {
    clients: ["gantry", "other"].map(client),
    claims: { email: ["email", "email_verified"], groups: ["groups"] },
    clockTolerance: 0,
    issueRefreshToken: (_context, _client, code) => code.accountId === "bob",
    ttl: { Interaction: 600, Session: 600, Grant: 600, AccessToken: 600, IdToken: 600 },
    features: { introspection: { enabled: true, allowedPolicy: () => true } },
    findAccount: (_, accountId) => ({ accountId, claims: () => claims(accountId) }),
  });
}

const [own, foreign] = [provider(issuer), provider("http://127.0.0.1:1")];
// Its own login form loads a font from another site.
own.use(async (context, next) => {
  await next();
  if (typeof context.body === "string")
    context.body = context.body.replace(/@import url\(.*?\);/g, "");
});
// Like some providers, it has wrong types in fields that the gateway does not need, and bare errors.
own.use(async (context, next) => {
  await next();
  if (!["/token", "/token/introspection", "/me"].includes(context.path)) return;
  if (context.status !== 200) context.body = "";
  else Object.assign(context.body, { expires_in: "600", scope: ["openid"], address: "here" });
});
// A server may close an idle connection just when the next request arrives. This one always does.
const usedSockets = new WeakSet();
own.use(async (context, next) => {
  if (!context.get("user-agent").startsWith("gantry/")) return next();
  if (usedSockets.has(context.socket)) return context.socket.resetAndDestroy();
  usedSockets.add(context.socket);
  await next();
});
const server = own.listen(+new URL(issuer).port, "127.0.0.1");
after(() => (server.close(), server.closeAllConnections()));

async function token(accountId, { clientId = "gantry", expiresIn = 600, from = own } = {}) {
  const scope = "openid email groups";
  const grant = new from.Grant({ accountId, clientId });
  grant.addOIDCScope(scope);
  const [client, grantId] = [await from.Client.find(clientId), await grant.save()];
  const made = new from.AccessToken({ accountId, client, grantId, scope, expiresIn });
  return { text: await made.save(), revoke: () => made.destroy() };
}

async function status(page, { text }, method = "GET", path = "nodes") {
  const headers = { Authorization: `Bearer ${text}` };
  return (await page.request.fetch(`${url}/3/${path}`, { method, headers })).status();
}

async function logIn(page, name) {
  await page.getByText("single sign-on").click();
  await page.locator("[name=login]").fill(name);
  await page.locator("[name=password]").fill("any");
  await page.getByRole("button", { name: "Sign-in" }).click();
  await page.getByRole("button", { name: "Continue" }).click();
}

test("a browser logs in, and is logged out when the provider revokes its token", async (t) => {
  const issued = new Promise((resolve) => own.once("access_token.saved", resolve));
  const page = await open(t);
  await logIn(page, "ann");
  await page.getByText("Log out oidc:ann@example.org").waitFor();
  await (await issued).destroy();
  await page.getByText("Log in to Gantry").waitFor({ timeout: 40_000 });
});

test("a browser stays logged in with a refresh token", { timeout: 90_000 }, async (t) => {
  const nextToken = () => new Promise((resolve) => own.once("access_token.saved", resolve));
  const first = nextToken();
  const page = await open(t);
  await logIn(page, "bob");
  await page.getByText("Log out oidc:bob@example.org").waitFor();
  const second = nextToken();
  await (await first).destroy();
  await second;
  assert.equal(await page.evaluate(async () => (await fetch("/3/nodes")).status), 200);
});

test("a user without rights is told so", async (t) => {
  const page = await open(t);
  await logIn(page, "eve");
  await page.getByText("you have no rights here").waitFor();
});

test("a code works only in the browser that has asked for it", async (t) => {
  const [page, other] = [await open(t), await open(t)];
  await page.getByText("single sign-on").click();
  await page.locator("[name=login]").waitFor();
  const cookies = await page.context().cookies();
  await page.context().clearCookies({ name: "__Host-gantry-login" });
  const returned = page.waitForRequest(/callback/);
  await page.locator("[name=login]").fill("ann");
  await page.locator("[name=password]").fill("any");
  await page.getByRole("button", { name: "Sign-in" }).click();
  await page.getByRole("button", { name: "Continue" }).click();
  const callback = (await returned).url();
  await other.getByText("single sign-on").click();
  await other.locator("[name=login]").waitFor();
  await other.goto(callback);
  await other.getByText("has failed").waitFor();
  await page.context().addCookies(cookies.filter((cookie) => cookie.name === "__Host-gantry-login"));
  await page.goto(callback);
  await page.getByText("Log out").waitFor();
});

test("a token has the rights of its user and groups", async (t) => {
  const [page, bob] = [await open(t), await token("bob")];
  assert.equal(await status(page, bob), 200);
  assert.equal(await status(page, bob, "DELETE", "groups/none"), 403);
  assert.equal(await status(page, await token("eve")), 403);
});

test("a user and a group are members of a project until they are removed", async (t) => {
  const page = await open(t);
  gantry("project add sales");
  for (const [user, account] of Object.entries({ cat: "cat@example.org", dan: "@sellers" })) {
    gantry(`user add oidc:${account}`);
    gantry(`project add-member sales oidc:${account} --role viewer`);
    const issued = await token(user);
    assert.equal(await status(page, issued, "GET", "projects/sales"), 200);
    assert.equal(await status(page, issued), 403);
    gantry(`project remove-member sales oidc:${account}`);
    assert.equal(await status(page, issued, "GET", "projects/sales"), 403);
  }
});

test("tokens of others are refused", async (t) => {
  const page = await open(t);
  assert.equal(await status(page, await token("ann", { clientId: "other" })), 401);
  assert.equal(await status(page, await token("ann", { from: foreign })), 401);
  assert.equal(await status(page, await token("unverified-ann")), 401);
});

test("tokens that were in use end when they expire or are revoked", async (t) => {
  const page = await open(t);
  const both = [await token("ann", { expiresIn: 4 }), await token("ann")];
  for (const issued of both) assert.equal(await status(page, issued), 200);
  await both[1].revoke();
  const end = Date.now() + 20_000;
  for (const issued of both) {
    while ((await status(page, issued)) === 200) assert.ok(Date.now() < end, "it is still accepted");
    assert.equal(await status(page, issued), 401);
  }
});
