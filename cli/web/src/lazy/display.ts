import RFB from "@novnc/novnc";
import { openSocket } from "../api/consoles";
import type { Attach } from "../pages/console/connection";

const KEYSYMS: Record<string, number> = {
  Ctrl: 0xffe3,
  Alt: 0xffe9,
  Shift: 0xffe1,
  Windows: 0xffeb,
  Del: 0xffff,
  Esc: 0xff1b,
  Tab: 0xff09,
  Left: 0xff51,
  Up: 0xff52,
  Right: 0xff53,
  Down: 0xff54,
  F1: 0xffbe,
  F2: 0xffbf,
  F7: 0xffc4,
  F12: 0xffc9,
  C: 0x63,
};
const CONTROL_CHARACTERS: Record<string, number> = { "\b": 0xff08, "\t": 0xff09, "\n": 0xff0d };
const SPECIAL_KEYS = [
  "Ctrl+Alt+Del",
  "Ctrl+Alt+F1",
  "Ctrl+Alt+F2",
  "Ctrl+Alt+F7",
  "Ctrl+C",
  "Alt+Tab",
  "Windows",
  "Esc",
  "Tab",
  "F12",
  "Up",
  "Down",
  "Left",
  "Right",
];

/** QEMU maps a symbol to its key, but does not press Shift for it. */
const SHIFTED = /[A-Z~!@#$%^&*()_+{}|:"<>?]/;
/** The guest's keyboard buffer is small, and drops keys that come faster. */
const KEY_INTERVAL_MS = 25;

export const attach: Attach = (container, socket, { password, fail }) => {
  const viewer = new RFB(container, socket, { credentials: password ? { password } : {} });
  viewer.scaleViewport = true;
  viewer.background = "#000";
  viewer.addEventListener("connect", () => viewer.focus());
  viewer.addEventListener("securityfailure", () => fail("The display has refused the password."));
  viewer.addEventListener("credentialsrequired", () =>
    viewer.sendCredentials({ password: prompt("Password of the VNC display") ?? "" }),
  );
  const canvas = container.querySelector("canvas")!;
  Object.assign(canvas, { tabIndex: 0, role: "application", ariaLabel: "Screen of the guest" });

  let typing = Promise.resolve();
  function press(chord: number[]) {
    typing = typing.then(() => {
      for (const keysym of chord) viewer.sendKey(keysym, null, true);
      for (const keysym of chord.toReversed()) viewer.sendKey(keysym, null, false);
      return new Promise((resolve) => setTimeout(resolve, KEY_INTERVAL_MS));
    });
  }

  return {
    specialKeys: Object.fromEntries(
      SPECIAL_KEYS.map((label) => [
        label,
        () => press(label.split("+").map((key) => KEYSYMS[key])),
      ]),
    ),
    type: (text) => [...text].map(chordOf).forEach(press),
    focus: () => viewer.focus(),
    detach: () => viewer.disconnect(),
  };
};

const CAPTURE_TIMEOUT_MS = 15_000;
const CAPTURE_POLL_MS = 100;

/** Returns the guest's screen as a data URL. The guest gets no key and no movement of the mouse. */
export async function capture(name: string, signal: AbortSignal): Promise<string> {
  const container = document.createElement("div");
  let viewer: RFB | undefined;
  let failure: string | undefined;
  const fail = (reason: string) => (failure ??= reason);
  const socket = openSocket(name, "display", fail, (password) => {
    viewer = new RFB(container, socket, { credentials: password ? { password } : {} });
    viewer.viewOnly = true;
    viewer.addEventListener("credentialsrequired", () => fail("Its display needs a password."));
  });

  try {
    for (const end = Date.now() + CAPTURE_TIMEOUT_MS; Date.now() < end && !failure;) {
      await new Promise((resolve) => setTimeout(resolve, CAPTURE_POLL_MS));
      signal.throwIfAborted();
      const canvas = container.querySelector("canvas");
      // The viewer has no event for a finished frame, but its canvas is transparent until then.
      const corner = canvas
        ?.getContext("2d")!
        .getImageData(canvas.width - 1, canvas.height - 1, 1, 1);
      if (canvas && corner?.data[3]) return canvas.toDataURL();
    }
    throw new Error(failure ?? "Its display has sent no picture.");
  } finally {
    if (!failure) viewer?.disconnect();
    socket.close();
  }
}

function chordOf(character: string): number[] {
  const point = character.codePointAt(0)!;
  // X11 uses Latin-1 as it is, and the rest of Unicode with an offset.
  const keysym = CONTROL_CHARACTERS[character] ?? (point < 0x100 ? point : 0x1000000 + point);
  return SHIFTED.test(character) ? [KEYSYMS.Shift, keysym] : [keysym];
}
