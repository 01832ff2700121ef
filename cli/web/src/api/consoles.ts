/** Connects to a guest's console. `onReady` must hand the socket to a viewer at once. */
export function openSocket(
  name: string,
  kind: "serial" | "display",
  fail: (reason: string) => void,
  onReady: (password?: string) => void,
): WebSocket {
  const socket = new WebSocket(
    `${location.origin.replace("http", "ws")}/3/instances/${encodeURIComponent(name)}/${kind}`,
  );
  socket.binaryType = "arraybuffer";
  socket.addEventListener("close", () => fail("The console is not connected."));
  socket.addEventListener("message", (event) => {
    // Text frames come from the gateway. The viewers only get the guest's binary frames.
    if (typeof event.data !== "string") return;
    event.stopImmediatePropagation();
    const { error, password }: { error?: string; password?: string } = JSON.parse(event.data);
    if (error) return fail(error);
    onReady(password);
  });
  return socket;
}
