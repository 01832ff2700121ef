import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import type { Attach } from "../pages/console/connection";

/** Phones lack these keys, or the browser keeps them for itself. */
const SPECIAL_KEYS = {
  "Ctrl+C": "\x03",
  "Ctrl+D": "\x04",
  "Ctrl+W": "\x17",
  "Ctrl+Z": "\x1a",
  Esc: "\x1b",
  Tab: "\t",
  Up: "\x1b[A",
  Down: "\x1b[B",
};

export const attach: Attach = (container, socket) => {
  const terminal = new Terminal({
    screenReaderMode: true,
    scrollback: 5000,
    fontSize: 14,
    // With the default, the underscores of some fonts are cut off.
    lineHeight: 1.2,
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(container);
  const observer = new ResizeObserver(() => fit.fit());
  observer.observe(container);

  socket.addEventListener("message", ({ data }) => terminal.write(new Uint8Array(data)));
  terminal.onData((typed) => socket.send(new TextEncoder().encode(typed)));
  terminal.focus();

  return {
    specialKeys: Object.fromEntries(
      Object.entries(SPECIAL_KEYS).map(([label, text]) => [label, () => terminal.input(text)]),
    ),
    type: (text) => terminal.paste(text),
    focus: () => terminal.focus(),
    detach() {
      observer.disconnect();
      terminal.dispose();
    },
  };
};
