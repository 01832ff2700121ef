import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import type { Attach } from "../pages/console";

export const attach: Attach = (container, socket) => {
  const terminal = new Terminal({ screenReaderMode: true, scrollback: 5000, fontSize: 14 });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(container);
  const observer = new ResizeObserver(() => fit.fit());
  observer.observe(container);
  socket.addEventListener("message", ({ data }) => terminal.write(new Uint8Array(data)));
  terminal.onData((typed) => socket.send(new TextEncoder().encode(typed)));
  terminal.focus();
  return { detach: () => (observer.disconnect(), terminal.dispose()) };
};
