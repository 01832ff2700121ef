import { useEffect, useRef, useState } from "preact/hooks";
import { link } from "../format";
import { Problem, Title } from "../components";

type Attached = { detach: () => void; interrupt?: () => void };
export type Attach = (
  container: HTMLElement,
  socket: WebSocket,
  options: { password?: string; fail: (reason: string) => void },
) => Attached;

const KINDS = {
  serial: { name: "Serial console", load: () => import("../lazy/serial") },
  display: { name: "Display", load: () => import("../lazy/display") },
};

/** Text frames come from the gateway. The libraries only get the guest's binary frames. */
function connect(
  path: string,
  onOpen: (socket: WebSocket, password?: string) => void,
  fail: (reason: string) => void,
) {
  const socket = new WebSocket(`${location.origin.replace("http", "ws")}/3/${path}`);
  socket.binaryType = "arraybuffer";
  socket.addEventListener("message", (event) => {
    if (typeof event.data !== "string") return;
    event.stopImmediatePropagation();
    const { error, password } = JSON.parse(event.data);
    if (error) fail(error);
    else onOpen(socket, password);
  });
  socket.addEventListener("close", () => fail("The console is not connected."));
  return socket;
}

export function Console({ name, kind }: { name: string; kind: keyof typeof KINDS }) {
  const [container, back] = [useRef<HTMLDivElement>(null), useRef<HTMLAnchorElement>(null)];
  const [attempt, setAttempt] = useState(0);
  const [attached, setAttached] = useState<Attached>();
  const [error, setError] = useState<string>();
  useEffect(() => {
    let [isClosed, socket, session] = [
      false,
      undefined as WebSocket | undefined,
      undefined as Attached | undefined,
    ];
    const fail = (reason: string) => void (isClosed || setError((first) => first ?? reason));
    setError(undefined);
    KINDS[kind].load().then(
      ({ attach }) => {
        const onOpen = (socket: WebSocket, password?: string) =>
          setAttached((session = attach(container.current!, socket, { password, fail })));
        if (!isClosed)
          socket = connect(`instances/${encodeURIComponent(name)}/${kind}`, onOpen, fail);
      },
      () => fail("The gateway does not answer."),
    );
    return () => {
      isClosed = true;
      session?.detach();
      socket?.close();
    };
  }, [attempt]);
  // Tab goes to the guest, so keyboard users need another key to leave the console.
  const leave = (event: KeyboardEvent) => {
    if (!event.ctrlKey || (event.key !== "]" && event.code !== "BracketRight")) return;
    event.stopPropagation();
    event.preventDefault();
    back.current!.focus();
  };
  return (
    <>
      <Title text={`${KINDS[kind].name} of ${name}`}>
        <a ref={back} href={link("instances", name)}>
          Back to the instance
        </a>
        {!error && attached?.interrupt && (
          <button onClick={attached.interrupt}>Send Ctrl+Alt+Del</button>
        )}
        {error && <button onClick={() => setAttempt(attempt + 1)}>Connect again</button>}
      </Title>
      <Problem text={error} />
      <p class="quiet">
        Press <kbd>Ctrl</kbd>+<kbd>]</kbd> to take the keyboard out of the console.
      </p>
      <div class="console" ref={container} onKeyDownCapture={leave} />
    </>
  );
}
