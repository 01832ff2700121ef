import { type KeyboardEvent, useRef } from "react";
import { Title } from "../../components/layout";
import { Problem } from "../../components/loading";
import { link } from "../../format";
import { type ConsoleKind, useConsole } from "./connection";
import { LoginHint } from "./login-hint";
import { FullScreen, Paste, PhoneKeyboard, SpecialKeys } from "./tools";

const NAMES = { serial: "Serial console", display: "Display" };

export function Console({ name, kind }: { name: string; kind: ConsoleKind }) {
  const frame = useRef<HTMLDivElement>(null);
  const screen = useRef<HTMLDivElement>(null);
  const back = useRef<HTMLAnchorElement>(null);
  const { attached, error, reconnect } = useConsole(screen, name, kind);
  const other = kind === "serial" ? "display" : "serial";

  // Tab goes to the guest, so keyboard users need another key to leave the console.
  function leave(event: KeyboardEvent) {
    if (!event.ctrlKey || (event.key !== "]" && event.code !== "BracketRight")) return;
    event.stopPropagation();
    event.preventDefault();
    (document.fullscreenElement?.querySelector("button") ?? back.current)?.focus();
  }

  return (
    <>
      <Title text={`${NAMES[kind]} of ${name}`}>
        <a className="button" ref={back} href={link("instances", name)}>
          Back to the instance
        </a>
        <a className="button" href={link("instances", name, other)}>
          {NAMES[other]}
        </a>
      </Title>
      <LoginHint name={name} />
      <div className="console" ref={frame}>
        <Problem text={error} />
        <div className="row">
          {error && (
            <button className="main" onClick={reconnect}>
              Connect again
            </button>
          )}
          <FullScreen target={frame} viewer={attached} />
          {attached && (
            <>
              <SpecialKeys viewer={attached} />
              {kind === "display" && <PhoneKeyboard viewer={attached} />}
              <Paste viewer={attached} kind={kind} />
            </>
          )}
        </div>
        <div className="screen" ref={screen} onKeyDownCapture={leave} />
      </div>
      <small>
        Press <kbd>Ctrl</kbd>+<kbd>]</kbd> to take the keyboard out of the console.
      </small>
    </>
  );
}
