import * as Menu from "@radix-ui/react-dropdown-menu";
import { type RefObject, type SyntheticEvent, useRef, useState } from "react";
import type { Attached, ConsoleKind } from "./connection";

export function FullScreen({
  target,
  viewer,
}: {
  target: RefObject<HTMLElement | null>;
  viewer?: Attached;
}) {
  async function toggle() {
    if (document.fullscreenElement) await document.exitFullscreen();
    else await target.current?.requestFullscreen();
    viewer?.focus();
  }
  return document.fullscreenEnabled && <button onClick={toggle}>Full screen</button>;
}

export function SpecialKeys({ viewer }: { viewer: Attached }) {
  function returnToGuest(event: Event) {
    event.preventDefault();
    if (document.activeElement === document.body) viewer.focus();
  }
  return (
    <Menu.Root modal={false}>
      <Menu.Trigger className="more">Keys</Menu.Trigger>
      <Menu.Content className="menu" align="start" sideOffset={4} onCloseAutoFocus={returnToGuest}>
        {Object.entries(viewer.specialKeys).map(([label, press]) => (
          <Menu.Item key={label} onSelect={press}>
            {label}
          </Menu.Item>
        ))}
      </Menu.Content>
    </Menu.Root>
  );
}

/** The text is typed, because a shared clipboard would need an agent in the guest. */
export function Paste({ viewer, kind }: { viewer: Attached; kind: ConsoleKind }) {
  const [isOpen, setOpen] = useState(false);
  const text = useRef<HTMLTextAreaElement>(null);

  function send() {
    viewer.type(text.current!.value);
    setOpen(false);
    viewer.focus();
  }

  return (
    <>
      <button aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        Paste text
      </button>
      {isOpen && (
        <div className="row paste">
          <textarea
            ref={text}
            aria-label="Text for the guest"
            placeholder={kind === "display" ? "It is typed as on a US keyboard." : undefined}
            autoCapitalize="none"
            spellCheck={false}
            autoFocus
          />
          <button className="main" onClick={send}>
            Type it
          </button>
        </div>
      )}
    </>
  );
}

/** Gives Backspace something to delete. */
const PADDING = " ".repeat(200);

/** Phones show their keyboard only for a text field, and report its edits instead of keys. */
export function PhoneKeyboard({ viewer }: { viewer: Attached }) {
  const field = useRef<HTMLTextAreaElement>(null);
  const sent = useRef(PADDING);

  function show() {
    field.current!.value = sent.current = PADDING;
    field.current!.focus();
    field.current!.setSelectionRange(PADDING.length, PADDING.length);
  }

  function forward({ currentTarget: { value } }: SyntheticEvent<HTMLTextAreaElement>) {
    let kept = 0;
    while (kept < value.length && value[kept] === sent.current[kept]) kept++;
    viewer.type("\b".repeat(sent.current.length - kept) + value.slice(kept));
    sent.current = value;
    if (!value) show();
  }

  return (
    <>
      <button onClick={show}>Keyboard</button>
      <textarea
        ref={field}
        className="unseen"
        aria-label="Keys for the guest"
        tabIndex={-1}
        autoCapitalize="none"
        autoComplete="off"
        autoCorrect="off"
        spellCheck={false}
        onInput={forward}
      />
    </>
  );
}
