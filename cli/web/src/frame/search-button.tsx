import { Search } from "lucide-react";
import { useEffect, useState } from "react";
import { Problem, useModule } from "../components/loading";

export function SearchButton() {
  const [isOpen, setOpen] = useState(false);

  useEffect(() => {
    function openOnShortcut(event: KeyboardEvent) {
      const target = event.target as Element;
      // A console passes every key to its guest, and a dialog must keep the focus.
      if (target.closest(".console, [role=dialog]")) return;
      const isSlash = event.key === "/" && !target.closest("input, textarea, select");
      if (!isSlash && !(event.key === "k" && (event.ctrlKey || event.metaKey))) return;
      event.preventDefault();
      setOpen(true);
    }
    document.addEventListener("keydown", openOnShortcut);
    return () => document.removeEventListener("keydown", openOnShortcut);
  }, []);

  return (
    <>
      <button className="find" aria-keyshortcuts="Control+K /" onClick={() => setOpen(true)}>
        <Search /> <span>Go to…</span> <kbd aria-hidden="true">Ctrl K</kbd>
      </button>
      {isOpen && <LazyPalette onClose={() => setOpen(false)} />}
    </>
  );
}

function LazyPalette({ onClose }: { onClose: () => void }) {
  const { data, error } = useModule("palette", () => import("../lazy/palette"));
  return data ? <data.Palette onClose={onClose} /> : <Problem text={error?.message} />;
}
