import { useState } from "react";

export const PAGE_SIZE = 50;

/** A direction without a handler is disabled, but keeps the focus. */
export function Pager(props: { index: number; previous?: () => void; next?: () => void }) {
  if (!props.previous && !props.next) return null;
  return (
    <div className="row pager">
      <button aria-disabled={!props.previous} onClick={props.previous}>
        Previous
      </button>
      <span role="status">Page {props.index + 1}</span>
      <button aria-disabled={!props.next} onClick={props.next}>
        Next
      </button>
    </div>
  );
}

/** Tracks the gateway's pages of a list, and returns to the first page when `list` changes. */
export function useCursor(list: string) {
  const [state, setState] = useState({ list, cursors: [] as string[] });
  if (state.list !== list) setState({ list, cursors: [] });

  const { cursors } = state;
  const after = cursors.at(-1);
  const goTo = (cursors: string[]) => () => setState({ list, cursors });
  const pager = (next?: string | null) => (
    <Pager
      index={cursors.length}
      previous={after ? goTo(cursors.slice(0, -1)) : undefined}
      next={next && next !== after ? goTo([...cursors, next]) : undefined}
    />
  );
  return { after, pager };
}
