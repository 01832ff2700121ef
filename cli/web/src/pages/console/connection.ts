import { type RefObject, useEffect, useState } from "react";
import { NO_ANSWER } from "../../api/client";
import { openSocket } from "../../api/consoles";

export type Attached = {
  /** By their labels. */
  specialKeys: Record<string, () => void>;
  type: (text: string) => void;
  focus: () => void;
  detach: () => void;
};
export type Attach = (
  container: HTMLElement,
  socket: WebSocket,
  options: { password?: string; fail: (reason: string) => void },
) => Attached;

const VIEWERS = {
  serial: () => import("../../lazy/serial"),
  display: () => import("../../lazy/display"),
};
export type ConsoleKind = keyof typeof VIEWERS;

export function useConsole(
  container: RefObject<HTMLElement | null>,
  name: string,
  kind: ConsoleKind,
) {
  const [attempt, setAttempt] = useState(0);
  const [attached, setAttached] = useState<Attached>();
  const [error, setError] = useState<string>();

  useEffect(() => {
    let isClosed = false;
    let socket: WebSocket | undefined;
    let viewer: Attached | undefined;

    function fail(reason: string) {
      if (isClosed) return;
      setAttached(undefined);
      setError((first) => first ?? reason);
    }

    function connect({ attach }: { attach: Attach }) {
      if (isClosed) return;
      socket = openSocket(name, kind, fail, (password) => {
        viewer = attach(container.current!, socket!, { password, fail });
        setAttached(viewer);
      });
    }

    setError(undefined);
    VIEWERS[kind]().then(connect, () => fail(NO_ANSWER));
    return () => {
      isClosed = true;
      viewer?.detach();
      socket?.close();
    };
  }, [name, kind, attempt]);

  return { attached, error, reconnect: () => setAttempt(attempt + 1) };
}
