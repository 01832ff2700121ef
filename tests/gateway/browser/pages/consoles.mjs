import assert from "node:assert/strict";
import { test } from "node:test";
import { gantry, waitUntil } from "../cluster.mjs";
import { examine } from "../examine.mjs";
import { click, enter, fill, see } from "../user.mjs";

async function paste(page, text) {
  await click(page, "Paste text");
  await fill(page, { "Text for the guest": text });
  await click(page, "Type it");
}

/** Collects the symbols of the keys that are pressed in VNC's KeyEvent messages. */
function recordKeys(page) {
  const keysyms = [];
  page.on("websocket", (socket) =>
    socket.on("framesent", ({ payload }) => {
      if (payload[0] === 4 && payload[1] === 1) keysyms.push(payload.readUInt32BE(4));
    }),
  );
  return keysyms;
}

test("task 5: use the serial console", async (t) => {
  const page = await enter(t, "instances/guest");
  await click(page, "Console", "link");
  await see(page, "TICK");
  await page.keyboard.type("i");
  await see(page, "IGNORE 1");
  await paste(page, "i");
  await see(page, "IGNORE 0");
  await examine(page, "serial");
  await page.keyboard.press("Control+]");
  await page.locator("a:focus", { hasText: "Back to the instance" }).waitFor();
});

test("an instance's page has a picture of its screen, and sends the guest nothing", async (t) => {
  const page = await enter(t, "instances");
  const keys = recordKeys(page);
  await click(page, "guest", "link");
  const picture = page.getByRole("img", { name: "The screen of guest" });
  const hasText = await picture.evaluate(async (image) => {
    await image.decode();
    const context = new OffscreenCanvas(600, 99).getContext("2d");
    context.drawImage(image, 0, 0);
    return context
      .getImageData(0, 0, 600, 99)
      .data.some((value, index) => index % 4 === 0 && value > 99);
  });
  assert.deepEqual([hasText, keys], [true, []]);
});

test("task 9: use the graphical console", async (t) => {
  const page = await enter(t, "instances/guest");
  const keys = recordKeys(page);
  await click(page, "Display", "link");
  await page.waitForFunction(() => {
    const canvas = document.querySelector(".screen canvas");
    const pixels = canvas?.width > 600 && canvas.getContext("2d").getImageData(0, 0, 600, 99).data;
    return pixels && pixels.some((value, index) => index % 4 === 0 && value > 99);
  });
  await examine(page, "display");

  await click(page, "Full screen");
  await page.locator(":fullscreen canvas:focus").waitFor();
  await paste(page, "A\n");
  await click(page, "Keyboard");
  await page.keyboard.insertText("b");
  await page.keyboard.press("Backspace");
  await click(page, "Keys");
  await click(page, "Ctrl+Alt+Del", "menuitem");
  await waitUntil(() => keys.length >= 8);
  assert.deepEqual(keys, [0xffe1, 0x41, 0xff0d, 0x62, 0xff08, 0xffe3, 0xffe9, 0xffff]);

  gantry("instance reboot --shutdown-timeout 0 guest");
  await click(page, "Connect again");
  await page.locator("canvas:focus").waitFor();
});
