import { Check, Copy } from "lucide-react";
import { useState } from "react";

export function Copyable({ text }: { text: string }) {
  const [isCopied, setCopied] = useState(false);
  const copy = () => navigator.clipboard.writeText(text).then(() => setCopied(true));
  return (
    <span className="copyable">
      <code>{text}</code>
      {isSecureContext && (
        <button
          type="button"
          className="icon"
          aria-label={isCopied ? "Copied" : "Copy"}
          onClick={copy}
        >
          {isCopied ? <Check /> : <Copy />}
        </button>
      )}
    </span>
  );
}

/** The cluster's advice is a command, or a text with commands in backticks. */
export function Advice({ text }: { text: string }) {
  if (/^gantry[^`]*$/.test(text)) return <Copyable text={text} />;
  return text
    .split("`")
    .map((part, index) => (index % 2 ? <Copyable key={index} text={part} /> : part));
}
