import { useEffect, useRef, useState } from "preact/hooks";
import { link } from "../format";
import { Problem, Title } from "../parts";

type Attached = { detach: () => void; interrupt?: () => void };
export type Attach = (
  place: HTMLElement,
  socket: WebSocket,
  more: { password?: string; fail: (why: string) => void },
) => Attached;

const KINDS = {
  serial: { name: "Serial console", load: () => import("../later/serial") },
  display: { name: "Display", load: () => import("../later/display") },
};

/** Text frames are the gateway's; the libraries get only the guest's bytes. */
function connect(
  path: string,
  opened: (socket: WebSocket, password?: string) => void,
  fail: (why: string) => void,
) {
  const socket = new WebSocket(`${location.origin.replace("http", "ws")}/3/${path}`);
  socket.binaryType = "arraybuffer";
  socket.addEventListener("message", (event) => {
    if (typeof event.data !== "string") return;
    event.stopImmediatePropagation();
    const { error, password } = JSON.parse(event.data);
    if (error) fail(error);
    else opened(socket, password);
  });
  socket.addEventListener("close", () => fail("The console is not connected."));
  return socket;
}

export function Console({ name, kind }: { name: string; kind: keyof typeof KINDS }) {
  const [place, back] = [useRef<HTMLDivElement>(null), useRef<HTMLAnchorElement>(null)];
  const [attempt, setAttempt] = useState(0);
  const [attached, setAttached] = useState<Attached>();
  const [error, setError] = useState<string>();
  useEffect(() => {
    let [isOver, socket, own] = [
      false,
      undefined as WebSocket | undefined,
      undefined as Attached | undefined,
    ];
    const fail = (why: string) => void (isOver || setError((first) => first ?? why));
    setError(undefined);
    KINDS[kind].load().then(
      ({ attach }) => {
        const opened = (socket: WebSocket, password?: string) =>
          setAttached((own = attach(place.current!, socket, { password, fail })));
        if (!isOver)
          socket = connect(`instances/${encodeURIComponent(name)}/${kind}`, opened, fail);
      },
      () => fail("The gateway does not answer."),
    );
    return () => {
      isOver = true;
      own?.detach();
      socket?.close();
    };
  }, [attempt]);
  // The guest gets Tab, so the keyboard needs another way out.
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
      <div class="console" ref={place} onKeyDownCapture={leave} />
    </>
  );
}
