// What a user does in the browser.
import assert from "node:assert/strict";
import { open, password, url } from "./browser.mjs";
import { examine } from "./examine.mjs";

/** Opcodes, JSON and internal field names. */
export const JARGON = /\b(OP|INSTANCE|NODE|CLUSTER)_[A-Z]|[{[]"|admin_state|beparams|\[object/;
/** For what the cluster notices only after a timeout or with its next measurement. */
export const SLOW = { timeout: 90_000 };

export const click = (scope, name, role = "button") =>
  scope.getByRole(role, { name, exact: true }).click();
export const see = (scope, text, options) =>
  scope.getByText(text).filter({ visible: true }).first().waitFor(options);
export const openSection = (page, name) =>
  click(page.getByRole("navigation", { name: "Sections" }), name, "link");
export const row = (page, name) => page.getByRole("row", { name });
export const dialog = (page) => page.getByRole("dialog");
export const visit = (page, path) => page.goto(`${url}/ui/#/${path}`);

/** Logs in with the keyboard alone. */
export async function enter(t, path, { user = "admin", ...options } = {}) {
  const page = await open(t, { path, ...options });
  await page.locator("[name=user]:focus").waitFor();
  await page.keyboard.insertText(user);
  await page.keyboard.press("Tab");
  await page.keyboard.insertText(password);
  await page.keyboard.press("Enter");
  await see(page, `Log out ${user}`);
  return page;
}

/** Opens the menu and returns its items. Its code is loaded only by the first click. */
export async function openMenu(page) {
  await click(page, "More");
  const items = page.getByRole("menuitem");
  await items.first().waitFor();
  return items.allInnerTexts();
}

/** Fills fields by their labels. */
export async function fill(scope, values) {
  for (const [label, value] of Object.entries(values)) {
    const field = scope.getByLabel(label, { exact: true });
    if (typeof value === "boolean") await field.setChecked(value);
    else if (await field.evaluate((element) => element.tagName === "SELECT"))
      await field.selectOption(value);
    else await field.fill(`${value}`);
  }
}

/** Goes through the open dialog, up to the end of its jobs. Returns the text of the plan. */
export async function runJob(page, verb, { form, confirm } = {}) {
  if (form) {
    await fillForm(page, form);
    await click(dialog(page), "Show the plan");
  }
  await expectText(page, dialog(page).getByText("Nothing has been changed yet"));
  const plan = await dialog(page).innerText();
  assert.doesNotMatch(plan, JARGON);
  await examine(page, confirm ? "plan-destructive" : "plan");

  if (confirm) await page.getByLabel("to confirm").fill(confirm);
  await click(dialog(page), verb);
  await awaitSuccess(page);
  return plan;
}

export async function awaitSuccess(page) {
  await expectText(page, dialog(page).getByRole("status").getByText("success"));
  await examine(page, "progress");
}

/** Makes a change that is a job, from its button or its item in the menu to the closed dialog. */
export async function change(page, verb, { within = page, inMenu, ...input } = {}) {
  if (inMenu) await click(within, "More");
  await click(within, verb, inMenu ? "menuitem" : "button");
  const plan = await runJob(page, verb, input);
  await click(dialog(page), "Close");
  return plan;
}

/** Makes a change that has no plan, and waits until its toast reports the success. */
export async function routine(page, verb, { within = page, form } = {}) {
  await click(within, verb);
  if (form) {
    await fillForm(page, form);
    await click(dialog(page), verb);
  }
  await awaitToast(page);
}

export async function awaitToast(page) {
  const toast = page.getByRole("region", { name: "Your changes" }).locator("> :not([data-seen])");
  await toast.filter({ hasText: ": done" }).or(toast.getByRole("alert")).waitFor(SLOW);
  assert.match(await toast.innerText(), /: done$/);
  await toast.evaluate((element) => (element.dataset.seen = ""));
}

/** Makes a change that has no plan and no job. */
export async function apply(page, verb, { within = page, form, confirm, staysOpen } = {}) {
  await click(within, verb);
  if (form) await fillForm(page, form);
  if (confirm) await page.getByLabel("to confirm").fill(confirm);
  await click(dialog(page), verb);
  if (!staysOpen) await dialog(page).waitFor({ state: "detached" });
}

async function fillForm(page, values) {
  await fill(dialog(page), values);
  const title = await dialog(page).getByRole("heading").innerText();
  await dialog(page).getByText("Loading…").first().waitFor({ state: "detached" });
  await examine(page, `form-${title.toLowerCase().split(/\W+/, 3).join("-")}`);
}

/** Fails at once if the dialog shows an error instead. */
async function expectText(page, expected) {
  const alerts = dialog(page).getByRole("alert");
  await expected.or(alerts).first().waitFor(SLOW);
  assert.deepEqual(await alerts.allInnerTexts(), []);
}
