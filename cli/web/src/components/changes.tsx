import type { Change } from "../api/types";
import { capitalize } from "../format";

/** `about` is the object that the page is about, which no line needs to name. */
export function Changes({ changes, about }: { changes: Change[]; about?: string }) {
  const lines = changes.flatMap(({ object, field, texts }) =>
    texts.map((text) => (!field || object === about ? text : `${object}: ${text}`)),
  );
  if (!lines.length) return null;
  return (
    <ul className="steps">
      {lines.map((line, index) => (
        <li key={index}>{capitalize(line)}</li>
      ))}
    </ul>
  );
}
