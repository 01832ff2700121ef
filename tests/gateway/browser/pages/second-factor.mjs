import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { open, password } from "../browser.mjs";
import { basic, send, statusAs } from "../cluster.mjs";
import { examine } from "../examine.mjs";
import { apply, click, dialog, enter, fill, row, see } from "../user.mjs";

const CODE = "Code from your app, or a recovery code";

const codeOf = (secret, time) =>
  execFileSync("oathtool", ["--totp", "--base32", "--now", time, secret]).toString().trim();

/** Reads the secret from the picture, as a phone does. */
async function scan(picture) {
  const input = await picture.screenshot();
  const uri = execFileSync("zbarimg", ["--quiet", "--raw", "--nodbus", "png:-"], { input });
  return new URL(uri.toString().trim()).searchParams.get("secret");
}

async function enroll(t, user) {
  await send("POST", "users", { name: user, password, right: "read" });
  const page = await enter(t, "account", { user });
  await click(page, "Add a second factor");
  const secret = await scan(page.getByRole("img", { name: "QR code of the secret" }));
  await examine(page, "second-factor");
  await fill(dialog(page), { "Code from the app": codeOf(secret, "now"), "Your password": password });
  await click(dialog(page), "Add a second factor");
  await see(page, "Save these recovery codes");
  await examine(page, "recovery-codes");
  const recoveryCodes = await dialog(page).getByRole("listitem").allInnerTexts();
  await click(page, "Close");
  await see(page, "Recovery codes left: 10");
  assert.equal(await statusAs(basic(user), "nodes"), 401);
  return { page, secret, recoveryCodes };
}

test("a user scans the QR code, and then logs in with a code", async (t) => {
  const { secret } = await enroll(t, "sam");
  const page = await open(t);
  await fill(page, { User: "sam", Password: password });
  await click(page, "Log in");
  await fill(page, { [CODE]: codeOf(secret, "1 hour ago") });
  await click(page, "Log in");
  await see(page, "the code is wrong");
  await examine(page, "login-code");
  await fill(page, { [CODE]: codeOf(secret, "30 seconds") });
  await click(page, "Log in");
  await see(page, "Log out sam");
});

test("a user removes the second factor with a recovery code", async (t) => {
  const { page, recoveryCodes } = await enroll(t, "tess");
  await apply(page, "Remove the second factor", {
    form: { "Code from the app, or a recovery code": recoveryCodes[0], "Your password": password },
  });
  await see(page, "Log in to Gantry");
  assert.equal(await statusAs(basic("tess"), "nodes"), 200);
});

test("an administrator resets a second factor", async (t) => {
  await enroll(t, "uma");
  const page = await enter(t, "users");
  await apply(page, "Reset the second factor", { within: row(page, "uma") });
  assert.equal(await statusAs(basic("uma"), "nodes"), 200);
});
